"""Performance Insights: collects samples of active sessions, stores them, and answers `pi`."""

"""Performance Insights: collects samples of active sessions, stores them, and answers `pi`.

`schema` has the buckets, and `folding` bounds their rows. Rows hold ids of terms, so a text is
stored once. A term records the last bucket of each resolution that uses it, and so is deleted
without a scan of the rows. A bucket's number of sampled seconds is the divisor of every mean.

A second that is already stored is skipped. A sample whose time is over two minutes from the
service's gets the service's time.
"""

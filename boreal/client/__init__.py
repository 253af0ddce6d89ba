"""The control plane's client, which every front end uses."""

"""The output of `boreal storage`, and its scrub. `boreal.operations.storage` changes the nodes."""

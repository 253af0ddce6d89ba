"""The one judge of an application's recovery, for the lab and for `boreal.testing`. Pure."""

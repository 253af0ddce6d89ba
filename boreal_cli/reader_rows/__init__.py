"""The part of `boreal verify` that compares the rows of each reader with the writer's."""

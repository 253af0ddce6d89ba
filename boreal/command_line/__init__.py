"""What the `boreal` command and the lab's commands share: options, and how errors are printed."""

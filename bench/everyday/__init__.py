"""What an application's tests and migrations do, on Boreal and on one stock server with fsync."""

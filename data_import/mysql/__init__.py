"""MySQL sources: a running server (`live`), and the output of mysqldump (`load`)."""

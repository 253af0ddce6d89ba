"""One module for each page. Each has `build(tab)`."""

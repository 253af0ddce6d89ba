"""`python -m compute_node.verify.process`: the worker process of `boreal verify`."""

from compute_node.engines.postgres.verify.process import main

if __name__ == "__main__":
    main()

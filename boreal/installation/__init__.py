"""Software that is installed on first use: conda packages, and Boreal's optional dependencies.

Each engine's own `installation.py` says which packages it needs. Start reading at `conda.py`.
"""

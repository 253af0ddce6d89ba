"""The C library `boreal_native`: the WAL scanner and the inner loops of the page index.

The scanner handles only well-formed, common records and leaves the rest to the Python decoder.
"""

"""The cache outlives its instance: a life begins with those pages of the last that are still good.

A life begins to replay at its bundle's redo point R, and needs every page as of there. Of the last
life's files two LSNs are known. They have every change below C, the redo point of its last
checkpoint. They have nothing that rests on log past H, which the shim raised before each write. So
a page that the log leaves alone from the least of the three to the greatest is the page as of R.
The others become holes again (`changes`, `files`). No page has to be read for that.

Nothing is kept unless all of this holds (`record`):

- It is the same volume, directory and boot of the machine: the files were never synced.
- No write and no eviction was broken off, which might have left half a page.
- The log up to H was durable. A page may else have a change that recovery cut off, or a hint that
  such a transaction committed.
- That life came to serve. Files that keep an instance from starting do so once.

What the log does not tell of is not kept: visibility maps, unlogged relations, and files of one
block, which may be sequences. Hints in heap pages stay, as those of any standby do. Those in
B-trees are taken back by the shim (`shim/kept.c`).
"""

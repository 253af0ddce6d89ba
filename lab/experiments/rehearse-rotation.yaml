description: The master password is rotated, first in the database and then in its secret, and
  the sessions end.

faults:
  - at: 1s
    rotate: secret

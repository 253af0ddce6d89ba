description: The IAM tokens that were made so far expire, and the sessions end.

faults:
  - at: 1s
    expire: tokens

description: The idle cluster pauses, and takes 15 s to resume for the next request.

cluster:
  capacity: "0:4"

faults:
  - at: 0s
    pause: cluster

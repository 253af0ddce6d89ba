description: The readers stay a second behind the writer.

cluster:
  readers: 1

faults:
  - at: 0s
    for: 3s
    lag: readers
    by: 1s

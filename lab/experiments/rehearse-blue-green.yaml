description: A blue/green switchover ends all sessions, and the names lead to the read-only former blue for a while.

application:
  run: sleep 3600

faults:
  - at: 0s
    blue-green: cluster

description: A command of yours, such as a migration or an upgrade, runs under the checks.

faults:
  - at: 2s
    run: "true"

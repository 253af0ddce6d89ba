description: The writer is rebooted, and remains the writer.

faults:
  - at: 2s
    reboot: writer

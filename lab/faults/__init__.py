"""Fault injection.

`schedule` derives the faults from the seed, and `targets` resolves roles to processes. `injector`
injects each fault and undoes it, recording it in the `journal` first. The other modules implement
the kinds of fault.
"""

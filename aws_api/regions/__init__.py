"""One endpoint and one account for the linked fleets on this machine.

Each fleet runs a service of its own. All accept connections at all of their ports (`ports`), take
each other's keys (`peers`, `account`), and pass a request on to the region that it is signed for
(`routing`). So no region's URL depends on that region's processes.
"""

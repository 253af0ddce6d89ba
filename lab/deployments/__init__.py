"""Where the cluster of an experiment runs, and how it is asked and hit there.

site        what an experiment needs of any
local       processes of this machine, asked by `link`
containers  what `compose` and `kubernetes` share; they are asked by `probe`, from within
"""

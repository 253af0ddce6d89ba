"""What is done to the processes of a cluster, each undone at the end.

schedule  when what is done, by the seed            (pure)
targets   whom a role means at this moment          (pure)
journal   what is still to be undone, on disk before it is done
bits      bits that flip in a storage node's files
disks     storage nodes whose disk is slow, fails or is full
network   has the processes meet by a proxy
weather   what the proxy does to bytes on their way
proxy     is that proxy
injector  carries out one planned fault after the other
"""

# One region of `make compose-global-up`. Only the replicators are on the network between regions.
services:
  replicator:
    networks: [az-a, az-b, az-c, archive, wan]

networks:
  wan:
    name: ${BOREAL_WAN:?the network that the regions share}
    external: true

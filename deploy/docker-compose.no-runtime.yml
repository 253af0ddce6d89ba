# Takes the place of docker-compose.runtime.yml. Compose 1 hashes merged services differently from
# those of a single file, so `RUNTIME=docker` would recreate every container instead of one.
services:
  control: {}

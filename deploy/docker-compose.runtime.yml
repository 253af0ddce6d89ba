# Lets the control plane start and stop containers: `make compose-up RUNTIME=docker`.
# Access to Docker's socket is root on the host, so this file is opt-in. See docs/containers.md.
services:
  control:
    environment:
      BOREAL_RUNTIME: docker
      BOREAL_DOCKER_PROJECT: ${COMPOSE_PROJECT_NAME:-boreal}
      BOREAL_DOCKER_PREFIX: "${BOREAL_PREFIX-}"
      BOREAL_DOCKER_WRITER_PORT: "${BOREAL_WRITER_PORT:-54320}"
      BOREAL_DOCKER_READER_PORT: "${BOREAL_READER_PORT:-54321}"
    group_add: ["${BOREAL_DOCKER_GID:?the group of /var/run/docker.sock}"]
    volumes:
      - /var/run/docker.sock:/var/run/docker.sock
      - handover:/var/lib/boreal/handover

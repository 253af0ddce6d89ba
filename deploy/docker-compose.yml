# A cluster in containers: six storage nodes over three availability zones, the control plane, the
# endpoints, three instances, the replicator, the warehouse, and AWS's API. `make compose-up` builds
# the image, makes the secrets, starts it and waits until SQL is served; `make compose-down` stops it.
# Profile `observe`: Prometheus and Grafana. Profile `object-store`: an S3 server for the backups.
# Profile `spares`: a third storage node in each zone.
#
# Zones are networks. A storage node is on its zone's and on `peers`, where only storage nodes are;
# all other containers are on all three zones'. So `docker network disconnect boreal-stack_az-a sn-1`
# cuts sn-1 off from the writer, the readers and the control plane at once.
#
# Every process advertises its container's name: the one name that still leads to a container which
# was disconnected and connected again by hand. BOREAL_PREFIX goes before these names, where two such
# clusters are to live side by side.
#
# What depends on the loopback addresses of this machine is in docker-compose.addresses.yml.

x-alive: &alive
  # HTTP from bash, because Python takes half a second of CPU to start.
  - CMD
  - bash
  - -c
  - 'exec 3<>/dev/tcp/127.0.0.1/9101; printf "GET /alive HTTP/1.0\r\n\r\n" >&3; grep -q " 200 OK" <&3'

# `make secrets` makes the sources. Docker would create a missing one as a directory of root's, unless
# the mount has an option. `propagation` is at its default; Compose 1 lacks `create_host_path`.
x-secret: &secret
  type: bind
  read_only: true
  bind: {propagation: rprivate}

x-service: &service
  image: ${BOREAL_IMAGE:-boreal:dev}
  logging: &logging
    driver: json-file
    options: {max-size: 10m, max-file: "3"}

x-storage: &storage
  <<: *service
  # It comes back with the machine; what `docker kill` ended stays down, as with bare processes.
  restart: unless-stopped
  stop_grace_period: 30s
  healthcheck: &healthcheck
    test: *alive
    interval: 10s
    timeout: 10s
    retries: 3
    start_period: 30s

x-storage-environment: &storage-environment
  BOREAL_CONTROL: ${BOREAL_PREFIX-}control:7000
  BOREAL_TLS_DIR: /etc/boreal/tls
  BOREAL_LOG_PORT: "7001"
  BOREAL_FRAMES_PORT: "7002"
  BOREAL_PAGES_PORT: "7003"
  BOREAL_PAGE_FRAMES_PORT: "7004"
  BOREAL_METRICS_PORT: "9101"
  BOREAL_PAGES_METRICS_PORT: "9102"
  BOREAL_SCRUB_INTERVAL:
  BOREAL_BACKTRACK_LIMIT_MIB:
  # Only clusters that are created as encrypted use the key.
  BOREAL_MASTER_KEY: /etc/boreal/master.key
  BOREAL_ENCRYPT_ON_REQUEST: "true"

x-compute: &compute
  <<: *service
  # A crashed container is restarted. After `docker kill` it stays down.
  restart: always
  # Time for the shutdown checkpoint, and to make all WAL durable.
  stop_grace_period: 60s
  networks: &all-zones [az-a, az-b, az-c]
  # Nothing in an instance is worth keeping, so it has no volume but `handover`: a directory of the
  # sockets by which the endpoints hand connections over.
  healthcheck: *healthcheck

x-compute-environment: &compute-environment
  BOREAL_CONTROL: ${BOREAL_PREFIX-}control:7000
  BOREAL_TLS_DIR: /etc/boreal/tls
  BOREAL_PORT: "7101"
  # The first cluster's. `make compose-up` sets it.
  BOREAL_ENGINE: ${BOREAL_ENGINE:-postgres}
  # The SQL port of both engines.
  BOREAL_POSTGRES_PORT: "5432"
  BOREAL_HANDOVER_DIR: /var/lib/boreal/handover
  BOREAL_METRICS_PORT: "9101"
  # For IAM logins: the keys that sign tokens, and the addresses that tokens may name.
  BOREAL_ACCESS_KEYS: /etc/boreal/access-keys.json
  BOREAL_KNOWN_AS: >-
    localhost:${BOREAL_WRITER_PORT:-54320} 127.0.0.1:${BOREAL_WRITER_PORT:-54320}
    localhost:${BOREAL_READER_PORT:-54321} 127.0.0.1:${BOREAL_READER_PORT:-54321}
    127.0.16.128:${BOREAL_WRITER_PORT:-54320} 127.0.16.127:${BOREAL_WRITER_PORT:-54320}
    127.0.16.1:${BOREAL_WRITER_PORT:-54320} 127.0.16.2:${BOREAL_WRITER_PORT:-54320}
    127.0.16.3:${BOREAL_WRITER_PORT:-54320} 127.0.16.4:${BOREAL_WRITER_PORT:-54320}
    127.0.16.5:${BOREAL_WRITER_PORT:-54320} 127.0.16.6:${BOREAL_WRITER_PORT:-54320}
    127.0.16.7:${BOREAL_WRITER_PORT:-54320} 127.0.16.8:${BOREAL_WRITER_PORT:-54320}
    127.0.16.9:${BOREAL_WRITER_PORT:-54320} 127.0.16.10:${BOREAL_WRITER_PORT:-54320}
    127.0.16.11:${BOREAL_WRITER_PORT:-54320} 127.0.16.12:${BOREAL_WRITER_PORT:-54320}
    127.0.16.13:${BOREAL_WRITER_PORT:-54320} 127.0.16.14:${BOREAL_WRITER_PORT:-54320}
    127.0.16.15:${BOREAL_WRITER_PORT:-54320} 127.0.16.16:${BOREAL_WRITER_PORT:-54320}
    127.0.16.129:${BOREAL_WRITER_PORT:-54320} 127.0.16.130:${BOREAL_WRITER_PORT:-54320}
    127.0.16.131:${BOREAL_WRITER_PORT:-54320} 127.0.16.132:${BOREAL_WRITER_PORT:-54320}
    127.0.16.133:${BOREAL_WRITER_PORT:-54320}

# From the shell or deploy/.env, if they are set. Not the AWS_* keys, which aws.env sets for Boreal's
# own API.
x-s3-environment: &s3-environment
  BOREAL_ARCHIVE_ENDPOINT:
  BOREAL_ARCHIVE_REGION:
  BOREAL_ARCHIVE_ACCESS_KEY_ID:
  BOREAL_ARCHIVE_SECRET_ACCESS_KEY:
  BOREAL_ARCHIVE_SESSION_TOKEN:
  AWS_EC2_METADATA_DISABLED:

services:
  control:
    <<: *service
    extends: {file: docker-compose.addresses.yml, service: "control-${BOREAL_ADDRESSES:-all}"}
    container_name: ${BOREAL_PREFIX-}control
    command: [control_plane]
    environment:
      BOREAL_TLS_DIR: /etc/boreal/tls
      BOREAL_ENGINE: ${BOREAL_ENGINE:-postgres}
      BOREAL_ENGINE_VERSION: ${BOREAL_ENGINE_VERSION:-}
      # With 0, `main` and new clusters only log what Aurora refuses.
      BOREAL_LIKE_AURORA:
      BOREAL_DEFAULT_BUILDS:
      # Both count only at the first start. `make compose-global-up` sets them.
      BOREAL_REGION:
      BOREAL_SECONDARY_OF:
      # MIN:MAX makes the instances serverless. It counts whenever it changes.
      BOREAL_CAPACITY:
      # Seconds of silence after which a storage node's copies move to a spare; 0: never.
      BOREAL_REPLACE_AFTER:
      # For the addresses that the catalog reports.
      BOREAL_DOCKER_PROJECT: ${COMPOSE_PROJECT_NAME:-boreal}
      BOREAL_DOCKER_ADDRESSES: ${BOREAL_ADDRESSES:-all}
      BOREAL_DOCKER_PREFIX: "${BOREAL_PREFIX-}"
      BOREAL_DOCKER_WRITER_PORT: "${BOREAL_WRITER_PORT:-54320}"
      BOREAL_DOCKER_READER_PORT: "${BOREAL_READER_PORT:-54321}"
      BOREAL_PORT: "7000"
      BOREAL_METRICS_PORT: "9101"
    restart: always
    networks: *all-zones
    volumes:
      - control:/var/lib/boreal/data
      - {<<: *secret, source: "${BOREAL_SECRETS:-./secrets}/tls/control", target: /etc/boreal/tls}
    healthcheck: *healthcheck

  endpoints:
    <<: *service
    extends: {file: docker-compose.addresses.yml, service: "endpoints-${BOREAL_ADDRESSES:-all}"}
    container_name: ${BOREAL_PREFIX-}endpoints
    command: [control_plane.endpoints]
    environment:
      BOREAL_CONTROL: ${BOREAL_PREFIX-}control:7000
      BOREAL_TLS_DIR: /etc/boreal/tls
      BOREAL_WRITER_PORT: "5432"
      BOREAL_READER_PORT: "5433"
      BOREAL_GLOBAL_PORT: "5434"
      BOREAL_INSTANCE_PORTS: 5441-5456
      BOREAL_CUSTOM_PORTS: 5461-5465
      BOREAL_HEALTH_PORT: "7200"
      BOREAL_METRICS_PORT: "9101"
    restart: always
    networks: *all-zones
    ports:
      - "127.0.0.1:${BOREAL_WRITER_PORT:-54320}:5432"
      - "127.0.0.1:${BOREAL_READER_PORT:-54321}:5433"
    volumes:
      - handover:/var/lib/boreal/handover
      - {<<: *secret, source: "${BOREAL_SECRETS:-./secrets}/tls/endpoints", target: /etc/boreal/tls}
    healthcheck:
      <<: *healthcheck
      test:
        - CMD
        - bash
        - -c
        - 'exec 3<>/dev/tcp/127.0.0.1/9101; printf "GET /ready HTTP/1.0\r\n\r\n" >&3; grep -q " 200 OK" <&3'

  sn-1:
    <<: *storage
    container_name: ${BOREAL_PREFIX-}sn-1
    command: [storage_node, --name=sn-1, --zone=a, "--advertise=${BOREAL_PREFIX-}sn-1"]
    environment: *storage-environment
    networks: [az-a, peers]
    volumes:
      - sn-1:/var/lib/boreal/data
      - {<<: *secret, source: "${BOREAL_SECRETS:-./secrets}/master.key", target: /etc/boreal/master.key}
      - {<<: *secret, source: "${BOREAL_SECRETS:-./secrets}/tls/sn-1", target: /etc/boreal/tls}

  sn-2:
    <<: *storage
    container_name: ${BOREAL_PREFIX-}sn-2
    command: [storage_node, --name=sn-2, --zone=a, "--advertise=${BOREAL_PREFIX-}sn-2"]
    environment: *storage-environment
    networks: [az-a, peers]
    volumes:
      - sn-2:/var/lib/boreal/data
      - {<<: *secret, source: "${BOREAL_SECRETS:-./secrets}/master.key", target: /etc/boreal/master.key}
      - {<<: *secret, source: "${BOREAL_SECRETS:-./secrets}/tls/sn-2", target: /etc/boreal/tls}

  sn-3:
    <<: *storage
    container_name: ${BOREAL_PREFIX-}sn-3
    command: [storage_node, --name=sn-3, --zone=b, "--advertise=${BOREAL_PREFIX-}sn-3"]
    environment: *storage-environment
    networks: [az-b, peers]
    volumes:
      - sn-3:/var/lib/boreal/data
      - {<<: *secret, source: "${BOREAL_SECRETS:-./secrets}/master.key", target: /etc/boreal/master.key}
      - {<<: *secret, source: "${BOREAL_SECRETS:-./secrets}/tls/sn-3", target: /etc/boreal/tls}

  sn-4:
    <<: *storage
    container_name: ${BOREAL_PREFIX-}sn-4
    command: [storage_node, --name=sn-4, --zone=b, "--advertise=${BOREAL_PREFIX-}sn-4"]
    environment: *storage-environment
    networks: [az-b, peers]
    volumes:
      - sn-4:/var/lib/boreal/data
      - {<<: *secret, source: "${BOREAL_SECRETS:-./secrets}/master.key", target: /etc/boreal/master.key}
      - {<<: *secret, source: "${BOREAL_SECRETS:-./secrets}/tls/sn-4", target: /etc/boreal/tls}

  sn-5:
    <<: *storage
    container_name: ${BOREAL_PREFIX-}sn-5
    command: [storage_node, --name=sn-5, --zone=c, "--advertise=${BOREAL_PREFIX-}sn-5"]
    environment: *storage-environment
    networks: [az-c, peers]
    volumes:
      - sn-5:/var/lib/boreal/data
      - {<<: *secret, source: "${BOREAL_SECRETS:-./secrets}/master.key", target: /etc/boreal/master.key}
      - {<<: *secret, source: "${BOREAL_SECRETS:-./secrets}/tls/sn-5", target: /etc/boreal/tls}

  sn-6:
    <<: *storage
    container_name: ${BOREAL_PREFIX-}sn-6
    command: [storage_node, --name=sn-6, --zone=c, "--advertise=${BOREAL_PREFIX-}sn-6"]
    environment: *storage-environment
    networks: [az-c, peers]
    volumes:
      - sn-6:/var/lib/boreal/data
      - {<<: *secret, source: "${BOREAL_SECRETS:-./secrets}/master.key", target: /etc/boreal/master.key}
      - {<<: *secret, source: "${BOREAL_SECRETS:-./secrets}/tls/sn-6", target: /etc/boreal/tls}

  # One more in each zone: for new clusters, and for the copies of a node that is drained or lost.
  sn-7:
    <<: *storage
    profiles: [spares]
    container_name: ${BOREAL_PREFIX-}sn-7
    command: [storage_node, --name=sn-7, --zone=a, "--advertise=${BOREAL_PREFIX-}sn-7"]
    environment: *storage-environment
    networks: [az-a, peers]
    volumes:
      - sn-7:/var/lib/boreal/data
      - {<<: *secret, source: "${BOREAL_SECRETS:-./secrets}/master.key", target: /etc/boreal/master.key}
      - {<<: *secret, source: "${BOREAL_SECRETS:-./secrets}/tls/sn-7", target: /etc/boreal/tls}

  sn-8:
    <<: *storage
    profiles: [spares]
    container_name: ${BOREAL_PREFIX-}sn-8
    command: [storage_node, --name=sn-8, --zone=b, "--advertise=${BOREAL_PREFIX-}sn-8"]
    environment: *storage-environment
    networks: [az-b, peers]
    volumes:
      - sn-8:/var/lib/boreal/data
      - {<<: *secret, source: "${BOREAL_SECRETS:-./secrets}/master.key", target: /etc/boreal/master.key}
      - {<<: *secret, source: "${BOREAL_SECRETS:-./secrets}/tls/sn-8", target: /etc/boreal/tls}

  sn-9:
    <<: *storage
    profiles: [spares]
    container_name: ${BOREAL_PREFIX-}sn-9
    command: [storage_node, --name=sn-9, --zone=c, "--advertise=${BOREAL_PREFIX-}sn-9"]
    environment: *storage-environment
    networks: [az-c, peers]
    volumes:
      - sn-9:/var/lib/boreal/data
      - {<<: *secret, source: "${BOREAL_SECRETS:-./secrets}/master.key", target: /etc/boreal/master.key}
      - {<<: *secret, source: "${BOREAL_SECRETS:-./secrets}/tls/sn-9", target: /etc/boreal/tls}

  db-1:
    <<: *compute
    container_name: ${BOREAL_PREFIX-}db-1
    command: [compute_node, --name=db-1, "--advertise=${BOREAL_PREFIX-}db-1", --follow-power]
    environment: *compute-environment
    volumes:
      - handover:/var/lib/boreal/handover
      - {<<: *secret, source: "${BOREAL_SECRETS:-./secrets}/master-password", target: /etc/boreal/master-password}
      - {<<: *secret, source: "${BOREAL_SECRETS:-./secrets}/access-keys.json", target: /etc/boreal/access-keys.json}
      - {<<: *secret, source: "${BOREAL_SECRETS:-./secrets}/tls/db-1", target: /etc/boreal/tls}

  db-2:
    <<: *compute
    container_name: ${BOREAL_PREFIX-}db-2
    command: [compute_node, --name=db-2, "--advertise=${BOREAL_PREFIX-}db-2", --follow-power]
    environment: *compute-environment
    volumes:
      - handover:/var/lib/boreal/handover
      - {<<: *secret, source: "${BOREAL_SECRETS:-./secrets}/master-password", target: /etc/boreal/master-password}
      - {<<: *secret, source: "${BOREAL_SECRETS:-./secrets}/access-keys.json", target: /etc/boreal/access-keys.json}
      - {<<: *secret, source: "${BOREAL_SECRETS:-./secrets}/tls/db-2", target: /etc/boreal/tls}

  db-3:
    <<: *compute
    container_name: ${BOREAL_PREFIX-}db-3
    command: [compute_node, --name=db-3, "--advertise=${BOREAL_PREFIX-}db-3", --follow-power]
    environment: *compute-environment
    volumes:
      - handover:/var/lib/boreal/handover
      - {<<: *secret, source: "${BOREAL_SECRETS:-./secrets}/master-password", target: /etc/boreal/master-password}
      - {<<: *secret, source: "${BOREAL_SECRETS:-./secrets}/access-keys.json", target: /etc/boreal/access-keys.json}
      - {<<: *secret, source: "${BOREAL_SECRETS:-./secrets}/tls/db-3", target: /etc/boreal/tls}

  aws:
    <<: *service
    extends: {file: docker-compose.addresses.yml, service: "aws-${BOREAL_ADDRESSES:-all}"}
    container_name: ${BOREAL_PREFIX-}aws
    command: [aws_api]
    environment:
      BOREAL_MASTER_KEY: /etc/boreal/master.key
      BOREAL_CONTROL: ${BOREAL_PREFIX-}control:7000
      BOREAL_TLS_DIR: /etc/boreal/tls
      BOREAL_DEFAULT_BUILDS:
      BOREAL_REGION:
      BOREAL_OTHERS:
      BOREAL_PORT: "7300"
      BOREAL_METRICS_PORT: "9101"
      BOREAL_ACCESS_KEYS: /etc/boreal/access-keys.json
      # The first cluster's endpoints for clients on this machine, and for this service.
      BOREAL_WRITER: 127.0.0.1:${BOREAL_WRITER_PORT:-54320}
      BOREAL_ENDPOINT: ${BOREAL_PREFIX-}endpoints:5432
      BOREAL_WAREHOUSE: ${BOREAL_PREFIX-}warehouse:7600
    restart: always
    networks: *all-zones
    ports:
      - "127.0.0.1:${BOREAL_AWS_PORT:-7300}:7300"
    # For SNS subscribers on this machine.
    extra_hosts: ["host.docker.internal:host-gateway"]
    volumes:
      - aws:/var/lib/boreal/data
      - {<<: *secret, source: "${BOREAL_SECRETS:-./secrets}/master.key", target: /etc/boreal/master.key}
      - {<<: *secret, source: "${BOREAL_SECRETS:-./secrets}/master-password", target: /etc/boreal/master-password}
      - {<<: *secret, source: "${BOREAL_SECRETS:-./secrets}/access-keys.json", target: /etc/boreal/access-keys.json}
      - {<<: *secret, source: "${BOREAL_SECRETS:-./secrets}/tls/aws", target: /etc/boreal/tls}
    healthcheck: *healthcheck

  replicator:
    <<: *service
    container_name: ${BOREAL_PREFIX-}replicator
    command: [compute_node.replicator, "--advertise=${BOREAL_PREFIX-}replicator"]
    environment:
      <<: *s3-environment
      BOREAL_CONTROL: ${BOREAL_PREFIX-}control:7000
      BOREAL_TLS_DIR: /etc/boreal/tls
      BOREAL_PORT: "7400"
      # Open only while the region has links, and not published.
      BOREAL_REGION_LISTEN: 0.0.0.0:7500
      BOREAL_REGION_ADDRESS: ${BOREAL_PREFIX-}replicator:7500
      BOREAL_ENDPOINT: ${BOREAL_PREFIX-}endpoints:5432
      BOREAL_METRICS_PORT: "9101"
      BOREAL_MASTER_KEY: /etc/boreal/master.key
      BOREAL_ENCRYPT_ON_REQUEST: "true"
      # From the shell or deploy/.env, if they are set. Without a URL the archive is on its volume.
      BOREAL_ARCHIVE:
      BOREAL_ARCHIVE_TIMEOUT:
      GOOGLE_SERVICE_ACCOUNT_KEY:
      AZURE_STORAGE_ACCOUNT_NAME:
      AZURE_STORAGE_ACCOUNT_KEY:
      AZURE_STORAGE_SAS_TOKEN:
    restart: always
    # It uploads the last commits before it ends.
    stop_grace_period: 15s
    networks: [az-a, az-b, az-c, archive]
    # For a store, or the source of an import, on this machine.
    extra_hosts: ["host.docker.internal:host-gateway"]
    volumes:
      - replicator:/var/lib/boreal/data
      - {<<: *secret, source: "${BOREAL_SECRETS:-./secrets}/master.key", target: /etc/boreal/master.key}
      - {<<: *secret, source: "${BOREAL_SECRETS:-./secrets}/master-password", target: /etc/boreal/master-password}
      - {<<: *secret, source: "${BOREAL_SECRETS:-./secrets}/tls/replicator", target: /etc/boreal/tls}
    healthcheck: *healthcheck

  warehouse:
    <<: *service
    container_name: ${BOREAL_PREFIX-}warehouse
    command: [warehouse]
    environment:
      <<: *s3-environment  # for Iceberg targets
      BOREAL_CONTROL: ${BOREAL_PREFIX-}control:7000
      BOREAL_TLS_DIR: /etc/boreal/tls
      BOREAL_ENDPOINT: ${BOREAL_PREFIX-}endpoints:5432
      BOREAL_PORT: "7600"
      BOREAL_METRICS_PORT: "9101"
      # Its limits (docs/warehouse.md), from the shell or deploy/.env if they are set.
      BOREAL_MEMORY_MIB:
      BOREAL_STATEMENT_TIMEOUT_S:
      BOREAL_CONCURRENT_STATEMENTS:
      BOREAL_TEMPORARY_MIB:
      BOREAL_FREE_DISK_MIB:
      BOREAL_RESULT_MIB:
    restart: always
    networks: [az-a, az-b, az-c, archive]
    # For a store on this machine.
    extra_hosts: ["host.docker.internal:host-gateway"]
    volumes:
      - warehouse:/var/lib/boreal/data
      - {<<: *secret, source: "${BOREAL_SECRETS:-./secrets}/tls/warehouse", target: /etc/boreal/tls}
    healthcheck: *healthcheck

  # SeaweedFS with the bucket `boreal`, at http://object-store:8333, for replicator and warehouse.
  object-store:
    image: ${BOREAL_OBJECT_STORE_IMAGE:-chrislusf/seaweedfs:4.18}
    logging: *logging
    profiles: [object-store]
    restart: unless-stopped
    networks: [archive]
    environment:
      AWS_ACCESS_KEY_ID: ${BOREAL_ARCHIVE_ACCESS_KEY_ID-}
      AWS_SECRET_ACCESS_KEY: ${BOREAL_ARCHIVE_SECRET_ACCESS_KEY-}
    entrypoint:
      - sh
      - -ec
      - |
        # Without a key pair it would let anybody in.
        : "$${AWS_ACCESS_KEY_ID:?set BOREAL_ARCHIVE_ACCESS_KEY_ID}"
        : "$${AWS_SECRET_ACCESS_KEY:?set BOREAL_ARCHIVE_SECRET_ACCESS_KEY}"
        ask() { echo "$$1" | weed -logtostderr shell -master=127.0.0.1:9333 -filer=127.0.0.1:8888; }
        until ask s3.bucket.list | grep -qw boreal; do
          ask "s3.bucket.create -name boreal" || true
          sleep 1
        done &
        exec weed -logtostderr server -dir=/data -ip=127.0.0.1 -master.peers=none \
          -master.telemetry=false -master.volumeSizeLimitMB=1024 -volume.max=0 \
          -volume.preStopSeconds=0 -s3 -s3.ip.bind=0.0.0.0 -s3.iam=false -s3.port.iceberg=0
    command: []
    volumes:
      - object-store:/data

  prometheus:
    image: prom/prometheus:v3.5.0
    logging: *logging
    profiles: [observe]
    restart: unless-stopped
    networks: *all-zones
    ports: ["127.0.0.1:${BOREAL_PROMETHEUS_PORT:-9090}:9090"]
    command:
      - --config.file=/etc/prometheus/compose.yml
      - --storage.tsdb.path=/prometheus
    volumes:
      - ./prometheus:/etc/prometheus:ro
      - prometheus:/prometheus

  grafana:
    image: grafana/grafana:12.1.0
    logging: *logging
    profiles: [observe]
    restart: unless-stopped
    networks: [az-a]
    ports: ["127.0.0.1:${BOREAL_GRAFANA_PORT:-3000}:3000"]
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_ANONYMOUS_ORG_ROLE: Viewer
      # For the CloudWatch data source.
      BOREAL_AWS_URL: https://aws:7300
      BOREAL_REGION: ${BOREAL_REGION:-us-west-2}
      SSL_CERT_FILE: /etc/boreal/ca.crt
    entrypoint:
      - sh
      - -ec
      - |
        key=$$(tr -d '{}" \n' </etc/boreal/access-keys.json | cut -d, -f1)
        BOREAL_ACCESS_KEY_ID=$${key%%:*} BOREAL_SECRET_ACCESS_KEY=$${key#*:} exec /run.sh
    volumes:
      - {<<: *secret, source: "${BOREAL_SECRETS:-./secrets}/access-keys.json", target: /etc/boreal/access-keys.json}
      - {<<: *secret, source: "${BOREAL_SECRETS:-./secrets}/tls/ca.crt", target: /etc/boreal/ca.crt}
      - ./grafana/provisioning:/etc/grafana/provisioning:ro
      - ./grafana/dashboards:/var/lib/grafana/dashboards:ro

networks:
  archive:
  az-a:
  az-b:
  az-c:
  peers:

volumes:
  aws:
  control:
  handover:
  object-store:
  prometheus:
  replicator:
  sn-1:
  sn-2:
  sn-3:
  sn-4:
  sn-5:
  sn-6:
  sn-7:
  sn-8:
  sn-9:
  warehouse:

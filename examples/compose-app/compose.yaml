# No port is published, so only these containers can use the fixed password and key.
services:
  fleet:
    build:
      context: ../..
      dockerfile: deploy/Dockerfile
    image: ${BOREAL_IMAGE:-boreal:dev}
    pull_policy: never
    environment:
      BOREAL_ADVERTISE: fleet
      BOREAL_LOCALE: en_US.UTF-8
      BOREAL_READERS: 1
      BOREAL_MASTER_PASSWORD: example-password
      BOREAL_ACCESS_KEY_ID: &key AKIAEXAMPLEEXAMPLE00
      BOREAL_SECRET_ACCESS_KEY: &secret example-secret-access-key
    volumes:
      - ./init:/docker-entrypoint-initdb.d:ro
      - fleet:/var/lib/boreal/data
    shm_size: 1g
    stop_grace_period: 60s

  app:
    build: .
    depends_on:
      fleet: {condition: service_healthy}
    environment:
      DATABASE_URL: postgresql://boreal:example-password@fleet:54320/postgres
      AWS_ENDPOINT_URL: http://fleet:7300
      AWS_ACCESS_KEY_ID: *key
      AWS_SECRET_ACCESS_KEY: *secret
      AWS_DEFAULT_REGION: us-west-2
      AWS_EC2_METADATA_DISABLED: "true"
      CLUSTER_ARN: arn:aws:rds:us-west-2:111122223333:cluster:main
      SECRET_ARN: arn:aws:secretsmanager:us-west-2:111122223333:secret:shop

volumes:
  fleet:

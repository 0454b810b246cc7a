# The stack with the Versity S3 Gateway instead of MinIO, which is no longer maintained:
#
#   docker compose -f docker-compose.yml -f config/compose/versitygw.yml --profile versitygw up -d --build --wait
#
# The two stores share no objects, so a stack keeps the store that it began with.

x-broker: &broker
  depends_on: !override
    versitygw:
      condition: service_started
  environment:
    KAFKA_STRANDLINE_REMOTE_STORE_ENDPOINT: http://versitygw:9000

services:
  strandline-1: *broker
  strandline-2: *broker
  strandline-3: *broker
  strandline-4: *broker
  strandline-5: *broker

  minio:
    profiles: [minio]

  versitygw:
    # Built from pinned sources, unless VERSITYGW_IMAGE names an image.
    image: strandline-versitygw:local
    build:
      context: .
      target: versitygw
      args:
        VERSITYGW_IMAGE: ${VERSITYGW_IMAGE:-versitygw-source}
    profiles: [versitygw]
    command: --port :9000 posix --sidecar /metadata /data
    restart: unless-stopped
    networks: [strandline]
    ports: ["127.0.0.1:9000:9000"]
    volumes: ["versitygw:/data", "versitygw-metadata:/metadata"]
    environment:
      ROOT_ACCESS_KEY: ${MINIO_ROOT_USER:-strandline}
      ROOT_SECRET_KEY: ${MINIO_ROOT_PASSWORD:-strandline-secret}

volumes:
  versitygw:
  versitygw-metadata:

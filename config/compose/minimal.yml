# One broker and MinIO: docker compose -f config/compose/minimal.yml up -d --build --wait
name: strandline-minimal

services:
  strandline:
    image: strandline:local
    build:
      context: ../..
      args:
        BINARY: ${STRANDLINE_BINARY:-build}
    restart: unless-stopped
    depends_on:
      minio:
        condition: service_healthy
    ports: ["127.0.0.1:9092:9092", "127.0.0.1:9644:9644"]
    volumes: ["strandline:/var/lib/strandline"]
    environment:
      # For http://localhost:9644/console: clients of a published port do not come from loopback.
      KAFKA_STRANDLINE_CONSOLE_ANONYMOUS_ENABLE: "true"
      KAFKA_REMOTE_LOG_STORAGE_SYSTEM_ENABLE: "true"
      KAFKA_LOG_REMOTE_STORAGE_ENABLE: "true"
      KAFKA_STRANDLINE_REMOTE_RESTORE_POINT_INTERVAL_MS: 60000
      KAFKA_STRANDLINE_REMOTE_STORE_URL: s3://strandline/minimal
      KAFKA_STRANDLINE_REMOTE_STORE_ENDPOINT: http://minio:9000
      KAFKA_STRANDLINE_REMOTE_STORE_REGION: us-east-1
      KAFKA_STRANDLINE_REMOTE_STORE_ACCESS_KEY_ID: ${MINIO_ROOT_USER:-strandline}
      KAFKA_STRANDLINE_REMOTE_STORE_SECRET_ACCESS_KEY: ${MINIO_ROOT_PASSWORD:-strandline-secret}
      KAFKA_STRANDLINE_REMOTE_STORE_CREATE_BUCKET: "true"

  minio:
    # Built from pinned sources, unless MINIO_IMAGE names an image.
    image: strandline-minio:local
    build:
      context: ../..
      target: minio
      args:
        MINIO_IMAGE: ${MINIO_IMAGE:-minio-source}
    healthcheck:
      # Bash is in every MinIO image; curl is not.
      test:
        - CMD
        - bash
        - -c
        - exec 3<>/dev/tcp/127.0.0.1/9000 && printf 'GET /minio/health/cluster HTTP/1.0\r\nHost:minio\r\n\r\n' >&3 && read -r _ code _ <&3 && [ "$$code" = 200 ]
      interval: 2s
      timeout: 3s
      retries: 30
    command: server /data --console-address :9001
    restart: unless-stopped
    ports: ["127.0.0.1:9001:9001"]
    volumes: ["minio:/data"]
    environment:
      MINIO_ROOT_USER: ${MINIO_ROOT_USER:-strandline}
      MINIO_ROOT_PASSWORD: ${MINIO_ROOT_PASSWORD:-strandline-secret}

volumes:
  strandline:
  minio:

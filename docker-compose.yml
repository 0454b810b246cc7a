# Three brokers, MinIO for tiered storage. Clients on this machine: localhost:9092,localhost:9093,localhost:9094; clients in
# containers of the network `strandline_strandline`: strandline-1:19092,strandline-2:19092,strandline-3:19092.
# The console: http://localhost:9644/console, also open to the containers of that network.
# MinIO's console: http://localhost:9001, as `strandline` with the password `strandline-secret` (MINIO_ROOT_USER, MINIO_ROOT_PASSWORD).
#
#   docker compose up -d --build --wait
#   docker compose --profile five up -d --wait          # two more brokers
#   docker compose --profile monitoring up -d           # Prometheus on :9090, Grafana on :3000
#   docker compose up -d --build --no-deps --wait strandline-1    # another release: this broker first, then each of the others
#   docker compose exec strandline-1 strandline cluster balance   # a published port accepts no anonymous change
#   STRANDLINE_BINARY=package docker compose up -d --build --wait # takes the binary of config/linux/package, and builds in seconds
#   docker compose down                                 # add -v to forget all records
name: strandline

x-broker: &broker
  image: strandline:local
  restart: unless-stopped
  stop_grace_period: 2m
  networks: [strandline]
  depends_on:
    minio:
      condition: service_healthy

x-environment: &environment
  STRANDLINE_LOG: ${STRANDLINE_LOG:-info,openraft=off}
  # Docker forwards the published ports, so their clients do not come from loopback.
  KAFKA_STRANDLINE_CONSOLE_ANONYMOUS_ENABLE: "true"
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_LISTENERS: INTERNAL://:19092,EXTERNAL://:9092,CONTROLLER://:29093
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:PLAINTEXT,EXTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT
  KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@strandline-1:29093,2@strandline-2:29093,3@strandline-3:29093
  KAFKA_DEFAULT_REPLICATION_FACTOR: 3
  KAFKA_MIN_INSYNC_REPLICAS: 2
  KAFKA_NUM_PARTITIONS: 3
  KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 3
  KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
  # Small and short, so that tiered storage is seen at work: segments of 16 MiB leave the brokers' disks after an hour.
  KAFKA_LOG_SEGMENT_BYTES: 16777216
  KAFKA_LOG_LOCAL_RETENTION_MS: 3600000
  KAFKA_REMOTE_LOG_STORAGE_SYSTEM_ENABLE: "true"
  KAFKA_LOG_REMOTE_STORAGE_ENABLE: "true"
  KAFKA_REMOTE_LOG_MANAGER_TASK_INTERVAL_MS: 5000
  KAFKA_STRANDLINE_REMOTE_RESTORE_POINT_INTERVAL_MS: 60000
  KAFKA_STRANDLINE_REMOTE_STORE_URL: s3://strandline/local
  KAFKA_STRANDLINE_REMOTE_STORE_ENDPOINT: http://minio:9000
  KAFKA_STRANDLINE_REMOTE_STORE_REGION: us-east-1
  KAFKA_STRANDLINE_REMOTE_STORE_ACCESS_KEY_ID: ${MINIO_ROOT_USER:-strandline}
  KAFKA_STRANDLINE_REMOTE_STORE_SECRET_ACCESS_KEY: ${MINIO_ROOT_PASSWORD:-strandline-secret}
  KAFKA_STRANDLINE_REMOTE_STORE_CREATE_BUCKET: "true"

services:
  strandline-1:
    <<: *broker
    # Only this service builds the brokers' image, because parallel builds of one tag can fail with "already exists".
    # Compose builds before it creates any container. The other brokers have `pull_policy: never`, so they use that image.
    build:
      context: .
      args:
        BINARY: ${STRANDLINE_BINARY:-build}
    ports: ["127.0.0.1:9092:9092", "127.0.0.1:9644:9644"]
    volumes: ["strandline-1:/var/lib/strandline"]
    environment:
      <<: *environment
      KAFKA_NODE_ID: 1
      KAFKA_BROKER_RACK: rack-1
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://strandline-1:19092,EXTERNAL://localhost:9092

  strandline-2:
    <<: *broker
    pull_policy: never
    ports: ["127.0.0.1:9093:9092", "127.0.0.1:9645:9644"]
    volumes: ["strandline-2:/var/lib/strandline"]
    environment:
      <<: *environment
      KAFKA_NODE_ID: 2
      KAFKA_BROKER_RACK: rack-2
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://strandline-2:19092,EXTERNAL://localhost:9093

  strandline-3:
    <<: *broker
    pull_policy: never
    ports: ["127.0.0.1:9094:9092", "127.0.0.1:9646:9644"]
    volumes: ["strandline-3:/var/lib/strandline"]
    environment:
      <<: *environment
      KAFKA_NODE_ID: 3
      KAFKA_BROKER_RACK: rack-3
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://strandline-3:19092,EXTERNAL://localhost:9094

  # Brokers without a vote: the three above stay the controllers.
  strandline-4:
    <<: *broker
    pull_policy: never
    profiles: [five]
    ports: ["127.0.0.1:9095:9092", "127.0.0.1:9647:9644"]
    volumes: ["strandline-4:/var/lib/strandline"]
    environment:
      <<: *environment
      KAFKA_PROCESS_ROLES: broker
      KAFKA_LISTENERS: INTERNAL://:19092,EXTERNAL://:9092
      KAFKA_NODE_ID: 4
      KAFKA_BROKER_RACK: rack-1
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://strandline-4:19092,EXTERNAL://localhost:9095

  strandline-5:
    <<: *broker
    pull_policy: never
    profiles: [five]
    ports: ["127.0.0.1:9096:9092", "127.0.0.1:9648:9644"]
    volumes: ["strandline-5:/var/lib/strandline"]
    environment:
      <<: *environment
      KAFKA_PROCESS_ROLES: broker
      KAFKA_LISTENERS: INTERNAL://:19092,EXTERNAL://:9092
      KAFKA_NODE_ID: 5
      KAFKA_BROKER_RACK: rack-2
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://strandline-5:19092,EXTERNAL://localhost:9096

  minio:
    # Built from pinned sources, unless MINIO_IMAGE names an image.
    image: strandline-minio:local
    build:
      context: .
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
    networks: [strandline]
    # S3 for `strandline demo` and the curious; the console in a browser.
    ports: ["127.0.0.1:9000:9000", "127.0.0.1:9001:9001"]
    volumes: ["minio:/data"]
    environment:
      MINIO_ROOT_USER: ${MINIO_ROOT_USER:-strandline}
      MINIO_ROOT_PASSWORD: ${MINIO_ROOT_PASSWORD:-strandline-secret}

  prometheus:
    image: prom/prometheus:v3.16.0
    profiles: [monitoring]
    restart: unless-stopped
    networks: [strandline]
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./config/prometheus:/etc/prometheus:ro
      - prometheus:/prometheus

  grafana:
    image: grafana/grafana:12.1.1
    profiles: [monitoring]
    restart: unless-stopped
    networks: [strandline]
    depends_on: [prometheus]
    ports: ["127.0.0.1:3000:3000"]
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_ANONYMOUS_ORG_ROLE: Viewer
    volumes:
      - ./config/grafana/provisioning:/etc/grafana/provisioning:ro
      - ./config/grafana/dashboards:/var/lib/grafana/dashboards:ro

networks:
  strandline:

volumes:
  strandline-1:
  strandline-2:
  strandline-3:
  strandline-4:
  strandline-5:
  minio:
  prometheus:

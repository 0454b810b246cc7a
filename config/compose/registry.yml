# The stack with the schema registry, at http://localhost:8081 (also 8082 and 8083), and at http://strandline-1:8081 for containers:
#
#   docker compose -f docker-compose.yml -f config/compose/registry.yml up -d --build --wait

x-environment: &environment
  KAFKA_STRANDLINE_REGISTRY_LISTENER: 0.0.0.0:8081

services:
  strandline-1:
    ports: ["127.0.0.1:8081:8081"]
    environment: *environment
  strandline-2:
    ports: ["127.0.0.1:8082:8081"]
    environment: *environment
  strandline-3:
    ports: ["127.0.0.1:8083:8081"]
    environment: *environment
  strandline-4:
    environment: *environment
  strandline-5:
    environment: *environment

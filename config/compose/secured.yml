# The stack with TLS, logins and access control. Whoever knows neither secret is let in nowhere:
#
#   export STRANDLINE_AUTHORITY_SECRET=$(openssl rand -hex 32) STRANDLINE_ADMIN_PASSWORD=$(openssl rand -hex 16)
#   alias secured='docker compose -f docker-compose.yml -f config/compose/secured.yml'
#   secured up -d --build --wait
#   secured exec strandline-1 strandline authority /etc/strandline/server.properties >ca.pem
#
# Clients on this machine log in as `admin`: docs/SECURITY.md has the properties. Metrics stay open to this machine.

x-secured: &secured
  secrets: [authority, admin]
  environment:
    KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:SSL,EXTERNAL:SASL_SSL,CONTROLLER:SSL
    KAFKA_LISTENER_NAME_INTERNAL_SSL_CLIENT_AUTH: required
    KAFKA_STRANDLINE_AUTHORITY_SECRET: $${file:/run/secrets/authority}
    KAFKA_STRANDLINE_REMOTE_RESTORE_POINT_KEY: $${file:/run/secrets/authority}
    KAFKA_SASL_ENABLED_MECHANISMS: SCRAM-SHA-512,PLAIN
    KAFKA_LISTENER_NAME_EXTERNAL_PLAIN_SASL_JAAS_CONFIG: PlainLoginModule required user_admin="$${file:/run/secrets/admin}";
    KAFKA_AUTHORIZER_CLASS_NAME: org.apache.kafka.metadata.authorizer.StandardAuthorizer
    KAFKA_SUPER_USERS: User:admin;User:CN=broker
    KAFKA_STRANDLINE_HTTP_READERS: User:ANONYMOUS
    KAFKA_STRANDLINE_CONSOLE_ANONYMOUS_ENABLE: "false"
    KAFKA_STRANDLINE_CONSOLE_LISTENERS: EXTERNAL

services:
  strandline-1:
    <<: *secured
  strandline-2:
    <<: *secured
  strandline-3:
    <<: *secured
  strandline-4:
    <<: *secured
  strandline-5:
    <<: *secured

secrets:
  authority:
    environment: STRANDLINE_AUTHORITY_SECRET
  admin:
    environment: STRANDLINE_ADMIN_PASSWORD

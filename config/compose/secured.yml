# The stack with TLS, authentication and ACLs:
#
#   export STRANDLINE_AUTHORITY_SECRET=$(openssl rand -hex 32) STRANDLINE_ADMIN_PASSWORD=$(openssl rand -hex 16)
#   alias secured='docker compose -f docker-compose.yml -f config/compose/secured.yml'
#   secured up -d --build --wait
#   secured exec strandline-1 strandline authority /etc/strandline/server.properties >ca.pem
#
# The super user `admin` may use Kafka's tools and the console, and may balance and decommission. Metrics need no password.
#
#   cat >admin.properties <<END
#   security.protocol=SASL_SSL
#   ssl.truststore.type=PEM
#   ssl.truststore.location=$PWD/ca.pem
#   sasl.mechanism=PLAIN
#   sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
#     username="admin" password="$STRANDLINE_ADMIN_PASSWORD";
#   END
#   kafka-topics.sh --bootstrap-server localhost:9092 --command-config admin.properties --list
#   strandline cluster balance --command-config admin.properties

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
    # The HTTP listener accepts the users of this listener, for the console and for every other route.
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

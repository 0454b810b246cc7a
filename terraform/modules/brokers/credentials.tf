# Brokers read their secrets by their role, and again every minute.

locals {
  references = { for name, arn in var.secret_arns : name => "$${aws-sm:${arn}}" }
  login      = "org.apache.kafka.common.security.plain.PlainLoginModule required"

  security = {
    "listener.security.protocol.map"                = "SASL_SSL:SASL_SSL,INTERNAL:SSL,CONTROLLER:SSL"
    "inter.broker.listener.name"                    = "INTERNAL"
    "listener.name.internal.ssl.client.auth"        = "required"
    "strandline.authority.secret"                   = local.references["authority"]
    "strandline.remote.restore.point.key"           = local.references["authority"]
    "sasl.enabled.mechanisms"                       = "SCRAM-SHA-512,PLAIN"
    "listener.name.sasl_ssl.plain.sasl.jaas.config" = "${local.login} user_admin=\"${local.references["admin"]}\";"
    "strandline.http.security.protocol"             = "SASL_SSL"
    "listener.name.http.plain.sasl.jaas.config"     = "${local.login} user_admin=\"${local.references["admin"]}\" user_metrics=\"${local.references["metrics"]}\";"
    "strandline.http.readers"                       = "User:metrics"
    "authorizer.class.name"                         = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    "super.users"                                   = "User:admin;User:CN=broker"
  }
}

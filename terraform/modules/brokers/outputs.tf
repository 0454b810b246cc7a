output "bootstrap_brokers" {
  description = "For bootstrap.servers: HOST:PORT of every broker, separated by commas."
  value       = join(",", [for id, broker in local.brokers : "${local.addresses[id]}:9092"])
}

output "schema_registry_url" {
  description = "For schema.registry.url: the address of every broker, separated by commas. Null without the registry."
  value       = var.enable_schema_registry ? join(",", [for id, broker in local.brokers : "https://${local.addresses[id]}:${local.registry_port}"]) : null
}

output "metrics_endpoints" {
  description = "HOST:PORT of every broker's /metrics, for Prometheus."
  value       = [for id, broker in local.brokers : "${local.addresses[id]}:9644"]
}

output "iam_role_arn" {
  description = "Role of the brokers."
  value       = aws_iam_role.broker.arn
}

output "security_group_id" {
  description = "Security group of the brokers."
  value       = aws_security_group.brokers.id
}

output "instance_ids" {
  description = "Instance of each broker, by its id."
  value       = { for id, instance in aws_instance.broker : id => instance.id }
}

output "volume_ids" {
  description = "Data disk of each broker, by its id."
  value       = local.volume_ids
}

output "server_properties" {
  description = "server.properties of each broker, by its id."
  value       = local.server_properties
}

output "iam_policy" {
  description = "The permissions of the role in the bucket, as JSON."
  value       = data.aws_iam_policy_document.bucket.json
}

output "outdated_brokers" {
  description = "Ids of the brokers that `operate roll` would replace."
  value       = local.outdated_brokers
}

output "local_retention_ms" {
  description = "How long a broker keeps a segment on its disk, by the settings of all brokers. null: a size or nothing limits it."
  value       = local.local_retention_ms
}

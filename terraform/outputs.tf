output "bootstrap_brokers" {
  description = "For bootstrap.servers: HOST:PORT of every broker, separated by commas."
  value       = module.brokers.bootstrap_brokers
}

output "schema_registry_url" {
  description = "For schema.registry.url: the address of every broker, separated by commas. Null without the registry."
  value       = module.brokers.schema_registry_url
}

output "metrics_endpoints" {
  description = "HOST:PORT of every broker's /metrics, for Prometheus."
  value       = module.brokers.metrics_endpoints
}

output "bucket_name" {
  description = "Bucket for tiered storage."
  value       = module.bucket.bucket_name
}

output "iam_role_arn" {
  description = "Role of the brokers."
  value       = module.brokers.iam_role_arn
}

output "security_group_id" {
  description = "Security group of the brokers."
  value       = module.brokers.security_group_id
}

output "vpc_id" {
  description = "VPC of the brokers."
  value       = local.vpc_id
}

output "instance_ids" {
  description = "Instance of each broker, by its id."
  value       = module.brokers.instance_ids
}

output "server_properties" {
  description = "server.properties of each broker, by its id."
  value       = module.brokers.server_properties
}

output "estimated_monthly_cost" {
  description = "US dollars a month by part, from expected_load and prices."
  value       = merge({ for part, cost in local.monthly_cost : part => floor(cost * 100 + 0.5) / 100 }, { total = floor(sum(values(local.monthly_cost)) * 100 + 0.5) / 100 })
}

output "outdated_brokers" {
  description = "Ids of the brokers that `operate roll` would replace."
  value       = module.brokers.outdated_brokers
}

output "table_read_policy" {
  description = "IAM policy in JSON that reads the tables of table_topic_ids, for the role of a query engine. Null without such topics."
  value       = length(var.table_topic_ids) == 0 ? null : jsonencode(local.table_read_policy)
}

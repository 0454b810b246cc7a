data "aws_region" "current" {}

data "aws_partition" "current" {}

data "aws_availability_zones" "available" {
  state = "available"

  filter {
    name   = "opt-in-status"
    values = ["opt-in-not-required"]
  }
}

locals {
  zones = slice(
    data.aws_availability_zones.available.names, 0,
    min(var.number_of_availability_zones, length(data.aws_availability_zones.available.names)),
  )
  # Provider 6 deprecates the attribute `name`, and provider 5 lacks `region`.
  region     = lookup(merge(data.aws_region.current), "region", data.aws_region.current.id)
  vpc_id     = var.create_vpc ? module.network[0].vpc_id : var.vpc_id
  subnet_ids = var.create_vpc ? module.network[0].private_subnet_ids : var.subnet_ids
  tags       = merge({ strandline = var.name }, var.tags)

  bucket_prefix = coalesce(var.bucket_prefix, var.name)
}

module "network" {
  source = "./modules/network"
  count  = var.create_vpc ? 1 : 0

  name                            = var.name
  region                          = local.region
  vpc_cidr                        = var.vpc_cidr
  availability_zones              = local.zones
  enable_nat_gateway              = var.enable_nat_gateway
  enable_secrets_manager_endpoint = var.enable_secrets_manager_endpoint
  tags                            = local.tags
}

module "bucket" {
  source = "./modules/bucket"

  bucket_name             = var.bucket_name
  force_destroy           = var.bucket_force_destroy
  kms_key_arn             = var.bucket_kms_key_arn
  versioning_enabled      = var.bucket_versioning_enabled
  noncurrent_version_days = var.bucket_noncurrent_version_days
  tags                    = local.tags
}

module "brokers" {
  source = "./modules/brokers"

  name                            = var.name
  region                          = local.region
  partition                       = data.aws_partition.current.partition
  vpc_id                          = local.vpc_id
  subnet_ids                      = local.subnet_ids
  subnet_index_of_broker          = var.subnet_index_of_broker
  number_of_broker_nodes          = var.number_of_broker_nodes
  number_of_controllers           = var.number_of_controllers
  broker_node_instance_type       = var.broker_node_instance_type
  architecture                    = var.architecture
  ami_id                          = var.ami_id
  broker_node_storage_info        = var.broker_node_storage_info
  protect_data_volumes            = var.protect_data_volumes
  ebs_kms_key_arn                 = var.ebs_kms_key_arn
  secret_arns                     = var.secret_arns
  secrets_kms_key_arn             = var.secrets_kms_key_arn
  bucket_name                     = module.bucket.bucket_name
  bucket_arn                      = module.bucket.bucket_arn
  bucket_kms_key_arn              = var.bucket_kms_key_arn
  bucket_prefix                   = local.bucket_prefix
  network_dependencies            = flatten(module.network[*].route_ids)
  package_file                    = var.package_file
  package_url                     = var.package_url
  package_sha256                  = var.package_sha256
  configuration_server_properties = var.configuration_server_properties
  restore_from_bucket             = var.restore_from_bucket
  restore_point                   = var.restore_point
  restore_allow_partial           = var.restore_allow_partial
  allowed_security_group_ids      = var.allowed_security_group_ids
  allowed_cidr_blocks             = var.allowed_cidr_blocks
  enable_schema_registry          = var.enable_schema_registry
  monitoring_security_group_ids   = var.monitoring_security_group_ids
  egress_rules                    = var.egress_rules
  tags                            = local.tags
}

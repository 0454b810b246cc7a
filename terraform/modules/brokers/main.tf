locals {
  # Brokers have the ids 1, 2, 3, …; each keeps its zone, its address and its disk whatever happens to its instance.
  brokers = {
    for index in range(var.number_of_broker_nodes) : tostring(index + 1) => {
      node_id   = index + 1
      subnet_id = element(var.subnet_ids, lookup(var.subnet_index_of_broker, tostring(index + 1), index))
    }
  }
  number_of_controllers = coalesce(var.number_of_controllers, var.number_of_broker_nodes >= 3 ? 3 : 1)
  addresses             = { for id, interface in aws_network_interface.broker : id => interface.private_ip }
  voters = join(",", [
    for index in range(local.number_of_controllers) : "${index + 1}@${local.addresses[tostring(index + 1)]}:9093"
  ])
  replication = min(3, var.number_of_broker_nodes)

  defaults = {
    "default.replication.factor"       = tostring(local.replication)
    "min.insync.replicas"              = tostring(max(1, local.replication - 1))
    "offsets.topic.replication.factor" = tostring(local.replication)
    "num.partitions"                   = "6"
    "auto.create.topics.enable"        = "false"
    "replica.selector.class"           = "org.apache.kafka.common.replica.RackAwareReplicaSelector"
    "log.remote.storage.enable"        = "true"

    "strandline.remote.restore.point.interval.ms" = "60000"
  }

  # A local retention above the total one is invalid. The finest unit that is set counts.
  retention_ms = try(
    tonumber(var.configuration_server_properties["log.retention.ms"]),
    var.configuration_server_properties["log.retention.minutes"] * 60000,
    var.configuration_server_properties["log.retention.hours"] * 3600000,
    -1,
  )
  local_retention = local.retention_ms < 0 || local.retention_ms >= 86400000 ? { "log.local.retention.ms" = "86400000" } : {}

  # -2 means the total retention, whose default is a week.
  configured_local_ms = try(tonumber(merge(local.local_retention, var.configuration_server_properties)["log.local.retention.ms"]), -2)
  has_retention       = length(setintersection(keys(var.configuration_server_properties), ["log.retention.ms", "log.retention.minutes", "log.retention.hours"])) > 0
  effective_local_ms  = local.configured_local_ms != -2 ? local.configured_local_ms : local.has_retention ? local.retention_ms : 604800000
  limits_bytes        = try(tonumber(var.configuration_server_properties["log.local.retention.bytes"]) >= 0, false)
  local_retention_ms  = local.effective_local_ms < 0 || local.limits_bytes ? null : local.effective_local_ms

  registry_port = 8081
  registry      = var.enable_schema_registry ? { "strandline.registry.listener" = "0.0.0.0:${local.registry_port}" } : {}

  server_properties = {
    for id, broker in local.brokers : id => join("\n", [
      for key, value in merge(local.defaults, local.local_retention, local.security, local.registry, var.configuration_server_properties, {
        "process.roles"                         = broker.node_id <= local.number_of_controllers ? "broker,controller" : "broker"
        "node.id"                               = tostring(broker.node_id)
        "broker.rack"                           = local.volumes[id].availability_zone
        "listeners"                             = broker.node_id <= local.number_of_controllers ? "SASL_SSL://:9092,INTERNAL://:9094,CONTROLLER://:9093" : "SASL_SSL://:9092,INTERNAL://:9094"
        "advertised.listeners"                  = "SASL_SSL://${local.addresses[id]}:9092,INTERNAL://${local.addresses[id]}:9094"
        "controller.listener.names"             = "CONTROLLER"
        "controller.quorum.voters"              = local.voters
        "log.dirs"                              = "/var/lib/strandline/data"
        "strandline.http.listener"              = "0.0.0.0:9644"
        "remote.log.storage.system.enable"      = "true"
        "strandline.remote.store.url"           = "s3://${var.bucket_name}/${var.bucket_prefix}"
        "strandline.remote.store.region"        = var.region
        "strandline.remote.store.create.bucket" = "false"
      }) : "${key}=${value}"
    ])
  }

  volumes    = merge(aws_ebs_volume.protected, aws_ebs_volume.disposable)
  volume_ids = { for id, volume in local.volumes : id => volume.id }
  # An existing broker stays in the subnet of its interface.
  subnet_ids = { for id, interface in aws_network_interface.broker : id => interface.subnet_id }
}

data "aws_subnet" "broker" {
  for_each = local.brokers

  id = local.subnet_ids[each.key]
}

data "aws_ami" "debian" {
  count = var.ami_id == null ? 1 : 0

  most_recent = true
  owners      = ["136693071363"] # Debian

  filter {
    name   = "name"
    values = ["debian-12-${var.architecture}-*"]
  }

  lifecycle {
    precondition {
      condition     = var.partition == "aws"
      error_message = "Set ami_id: the module knows Debian's account only in the partition aws."
    }
  }
}

# Without this check, a replacement would destroy the old instance, and then fail.
data "aws_ec2_instance_type" "broker" {
  count = var.ami_id == null ? 1 : 0

  instance_type = var.broker_node_instance_type

  lifecycle {
    postcondition {
      condition     = contains(self.supported_architectures, var.architecture == "amd64" ? "x86_64" : "arm64")
      error_message = "broker_node_instance_type ${var.broker_node_instance_type} does not have the architecture ${var.architecture}."
    }
  }
}

resource "aws_network_interface" "broker" {
  for_each = local.brokers

  subnet_id       = each.value.subnet_id
  security_groups = [aws_security_group.brokers.id]
  description     = "${var.name} broker ${each.key}"
  tags            = merge(var.tags, { Name = "${var.name}-broker-${each.key}" })

  lifecycle {
    ignore_changes = [subnet_id]
    # Another VPC or name makes another cluster.
    replace_triggered_by = [aws_security_group.brokers.id]

    postcondition {
      condition     = contains(var.subnet_ids, self.subnet_id)
      error_message = "Broker ${each.key} is in ${self.subnet_id}, which must stay among the subnets: a broker cannot change its zone."
    }
  }
}

# Records outlive instances. Twice, because Terraform takes no variable for prevent_destroy.
resource "aws_ebs_volume" "protected" {
  for_each = var.protect_data_volumes ? local.brokers : {}

  availability_zone = data.aws_subnet.broker[each.key].availability_zone
  size              = var.broker_node_storage_info.volume_size
  type              = var.broker_node_storage_info.type
  iops              = var.broker_node_storage_info.iops
  throughput        = var.broker_node_storage_info.throughput
  encrypted         = true
  kms_key_id        = var.ebs_kms_key_arn
  tags              = merge(var.tags, { Name = "${var.name}-broker-${each.key}-data" })

  lifecycle {
    prevent_destroy      = true
    ignore_changes       = [availability_zone, kms_key_id]
    replace_triggered_by = [aws_security_group.brokers.id]
  }
}

resource "aws_ebs_volume" "disposable" {
  for_each = var.protect_data_volumes ? {} : local.brokers

  availability_zone = data.aws_subnet.broker[each.key].availability_zone
  size              = var.broker_node_storage_info.volume_size
  type              = var.broker_node_storage_info.type
  iops              = var.broker_node_storage_info.iops
  throughput        = var.broker_node_storage_info.throughput
  encrypted         = true
  kms_key_id        = var.ebs_kms_key_arn
  tags              = merge(var.tags, { Name = "${var.name}-broker-${each.key}-data" })

  lifecycle {
    ignore_changes       = [availability_zone, kms_key_id]
    replace_triggered_by = [aws_security_group.brokers.id]
  }
}

resource "aws_instance" "broker" {
  for_each = local.brokers

  ami                  = var.ami_id == null ? data.aws_ami.debian[0].id : var.ami_id
  instance_type        = var.broker_node_instance_type
  iam_instance_profile = aws_iam_instance_profile.broker.name
  user_data            = local.user_data[each.key]
  tags                 = merge(var.tags, { Name = "${var.name}-broker-${each.key}" })

  network_interface {
    network_interface_id = aws_network_interface.broker[each.key].id
    device_index         = 0
  }

  metadata_options {
    http_endpoint               = "enabled"
    http_tokens                 = "required"
    http_put_response_hop_limit = 1
  }

  root_block_device {
    volume_type = "gp3"
    volume_size = 16
    encrypted   = true
  }

  # The boot retries anyway; with this order its first attempt usually succeeds.
  depends_on = [
    terraform_data.network,
    aws_iam_role_policy.bucket,
    aws_iam_role_policy.secrets,
    aws_iam_role_policy_attachment.ssm,
    aws_vpc_security_group_egress_rule.https,
    aws_s3_object.package,
    data.aws_ec2_instance_type.broker,
  ]

  lifecycle {
    # Each of these would stop all brokers in one apply. An instance takes them when `operate roll` replaces it.
    ignore_changes = [ami, instance_type, user_data]
  }
}

resource "aws_volume_attachment" "data" {
  for_each = local.brokers

  device_name                    = "/dev/sdf"
  instance_id                    = aws_instance.broker[each.key].id
  volume_id                      = local.volume_ids[each.key]
  stop_instance_before_detaching = true
}

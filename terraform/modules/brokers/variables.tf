variable "name" {
  description = "Name of the cluster and prefix of all resource names."
  type        = string

  validation {
    condition     = can(regex("^[a-z][a-z0-9-]{0,31}$", var.name))
    error_message = "name must be at most 32 small letters, digits and hyphens, and begin with a letter."
  }
}

variable "region" {
  description = "Region of bucket and brokers."
  type        = string
}

variable "partition" {
  description = "The AWS partition, such as aws, aws-cn or aws-us-gov."
  type        = string
  default     = "aws"
}

variable "vpc_id" {
  description = "VPC of the brokers."
  type        = string
}

variable "subnet_ids" {
  description = "Subnets, one for each zone: new brokers take turns. Appending one later is safe, because a broker keeps its subnet."
  type        = list(string)

  validation {
    condition     = length(var.subnet_ids) >= 1
    error_message = "subnet_ids must name at least one subnet; three in three zones survive the loss of a zone."
  }
}

variable "subnet_index_of_broker" {
  description = "The subnet of a new broker, by its id, as an index from 0: { 5 = 2 }. Without an entry, the subnets take turns."
  type        = map(number)
  default     = {}

  validation {
    condition     = alltrue([for id, index in var.subnet_index_of_broker : contains(range(length(var.subnet_ids)), index) && can(regex("^[1-9][0-9]*$", id))])
    error_message = "subnet_index_of_broker must map broker ids to indexes of the subnets, which begin at 0."
  }
}

variable "number_of_broker_nodes" {
  description = "Brokers. Three is the minimum that survives the loss of one."
  type        = number
  default     = 3

  validation {
    condition     = var.number_of_broker_nodes >= 1 && var.number_of_broker_nodes <= 100 && var.number_of_broker_nodes != 2
    error_message = "number_of_broker_nodes must be 1 (a trial) or 3 to 100: with two, either one's death stops the cluster."
  }
}

variable "number_of_controllers" {
  description = "How many of the first brokers are controllers too: 1, 3 or 5. null: 3, or 1 with fewer than three brokers."
  type        = number
  default     = null

  validation {
    condition     = var.number_of_controllers == null ? true : contains([1, 3, 5], var.number_of_controllers)
    error_message = "number_of_controllers must be 1, 3 or 5."
  }
}

variable "broker_node_instance_type" {
  description = "Type of the instances; must be of `architecture` and have NVMe disks (Nitro)."
  type        = string
  default     = "m7i.large"
}

variable "architecture" {
  description = "amd64 or arm64, for Debian's image; the package must be of the same."
  type        = string
  default     = "amd64"

  validation {
    condition     = contains(["amd64", "arm64"], var.architecture)
    error_message = "architecture must be amd64 or arm64."
  }

  validation {
    condition     = var.ami_id != null || !can(regex("_${var.architecture == "amd64" ? "arm64" : "amd64"}\\.deb($|\\?)", coalesce(var.package_file, var.package_url, "-")))
    error_message = "The package is for another architecture than ${var.architecture}."
  }
}

variable "ami_id" {
  description = "Image of the instances: Debian 12 or later with cloud-init. null: Debian's newest."
  type        = string
  default     = null
}

variable "broker_node_storage_info" {
  description = "The data disk of each broker: size in GiB, type, IOPS, MiB/s. The disk holds local retention, not all records."
  type = object({
    volume_size = number
    type        = optional(string, "gp3")
    iops        = optional(number, 3000)
    throughput  = optional(number, 250)
  })
  default = { volume_size = 200 }

  validation {
    condition     = var.broker_node_storage_info.volume_size >= 10 && var.broker_node_storage_info.volume_size <= 16384
    error_message = "broker_node_storage_info.volume_size must be 10 to 16384 GiB."
  }
}

variable "protect_data_volumes" {
  description = "Terraform refuses to delete the data disks. Set it before the first apply: it cannot change."
  type        = bool
  default     = true
}

variable "ebs_kms_key_arn" {
  description = "KMS key for new data disks; null: the account's default key."
  type        = string
  default     = null
}

variable "secret_arns" {
  description = "The cluster's secrets in Secrets Manager: authority (32 random characters or more), admin, metrics. modules/credentials makes them."
  type        = map(string)

  validation {
    condition     = toset(keys(var.secret_arns)) == toset(["authority", "admin", "metrics"])
    error_message = "secret_arns must name three secrets: authority, admin and metrics."
  }
}

variable "secrets_kms_key_arn" {
  description = "KMS key of the secrets, if they have one."
  type        = string
  default     = null
}

variable "bucket_name" {
  description = "Bucket for tiered storage."
  type        = string
}

variable "bucket_arn" {
  description = "Its ARN."
  type        = string
}

variable "bucket_kms_key_arn" {
  description = "KMS key of the bucket, if it has one."
  type        = string
  default     = null
}

variable "bucket_prefix" {
  description = "Where in the bucket this cluster's objects are. Two clusters must not share one."
  type        = string

  validation {
    condition     = can(regex("^[A-Za-z0-9][A-Za-z0-9._/-]*[A-Za-z0-9]$", var.bucket_prefix))
    error_message = "bucket_prefix must be a path such as clusters/orders, without a slash at its ends."
  }
}

variable "package_file" {
  description = "The .deb of config/linux/package on this machine; it is delivered through the bucket."
  type        = string
  default     = null

  validation {
    condition     = (var.package_file == null) != (var.package_url == null)
    error_message = "Set either package_file or package_url."
  }

  validation {
    condition     = var.package_file == null ? true : fileexists(var.package_file)
    error_message = "package_file does not exist; config/linux/package builds it."
  }
}

variable "package_url" {
  description = "Instead of package_file: an https:// address of the .deb that the subnets reach."
  type        = string
  default     = null

  validation {
    condition     = var.package_url == null ? true : startswith(var.package_url, "https://")
    error_message = "package_url must begin with https://."
  }
}

variable "package_sha256" {
  description = "The checksum of the .deb at package_url, from SHA256SUMS."
  type        = string
  default     = null

  validation {
    condition     = var.package_url == null ? var.package_sha256 == null : can(regex("^[0-9a-f]{64}$", var.package_sha256))
    error_message = "package_sha256 belongs to package_url, and must be the 64 hexadecimal digits that SHA256SUMS has for the .deb."
  }
}

variable "network_dependencies" {
  description = "Ids of routes and endpoints that must exist before an instance starts."
  type        = list(string)
  default     = []
}

variable "configuration_server_properties" {
  description = "Kafka's settings for every broker, over the module's defaults."
  type        = map(string)
  default     = {}

  validation {
    condition = length(setintersection(keys(var.configuration_server_properties), [
      "process.roles", "node.id", "broker.id", "broker.rack", "listeners", "advertised.listeners", "controller.listener.names",
      "controller.quorum.voters", "log.dirs", "strandline.http.listener", "remote.log.storage.system.enable",
      "strandline.remote.store.url", "strandline.remote.store.region", "strandline.remote.store.create.bucket",
    ])) == 0
    error_message = "configuration_server_properties must leave identity, listeners, directories and the bucket to the module's own variables."
  }

  validation {
    condition     = !anytrue([for key in keys(var.configuration_server_properties) : endswith(key, "secret.access.key") || endswith(key, "access.key.id")])
    error_message = "No access keys in configuration_server_properties: they would be in the instances' user data. Brokers reach the bucket by their role."
  }

  validation {
    condition     = !anytrue([for key, value in var.configuration_server_properties : strcontains("${key}${value}", "\n")])
    error_message = "configuration_server_properties must not hold line breaks."
  }
}

variable "restore_from_bucket" {
  description = "New instances with empty data disks restore the cluster from the bucket. Set it back to false afterwards."
  type        = bool
  default     = false
}

variable "restore_point" {
  description = "With restore_from_bucket: the id of the restore point. The default is the newest complete one, unless it lacks records that another has."
  type        = number
  default     = null

  validation {
    condition     = var.restore_point == null || can(regex("^[0-9]+$", tostring(var.restore_point)))
    error_message = "restore_point must be an id from `strandline tier restore-points`."
  }
}

variable "restore_allow_partial" {
  description = "With restore_from_bucket: accept a restore point with unavailable partitions or lost bundles."
  type        = bool
  default     = false
}

variable "allowed_security_group_ids" {
  description = "Security groups of Kafka clients."
  type        = list(string)
  default     = []
}

variable "allowed_cidr_blocks" {
  description = "CIDR blocks of Kafka clients. Clients authenticate; still, allow only the networks that they use."
  type        = list(string)
  default     = []

  validation {
    condition     = alltrue([for block in var.allowed_cidr_blocks : can(cidrhost(block, 0)) && !endswith(block, "/0")])
    error_message = "allowed_cidr_blocks must be IPv4 ranges, and none of them everybody (0.0.0.0/0)."
  }
}

variable "enable_schema_registry" {
  description = "Serves the schema registry on port 8081 of each broker, to the hosts that may reach Kafka."
  type        = bool
  default     = false
}

variable "monitoring_security_group_ids" {
  description = "Security groups of the hosts that scrape /metrics on port 9644."
  type        = list(string)
  default     = []
}

variable "egress_rules" {
  description = "Further outgoing TCP connections, by a name of your choice, such as to the source of a link or to a schema registry. Each has a port or a range up to last_port, and one of cidr_block, security_group_id and prefix_list_id."
  type = map(object({
    port              = number
    last_port         = optional(number)
    cidr_block        = optional(string)
    security_group_id = optional(string)
    prefix_list_id    = optional(string)
  }))
  default = {}

  validation {
    condition     = alltrue([for rule in values(var.egress_rules) : length(compact([rule.cidr_block, rule.security_group_id, rule.prefix_list_id])) == 1])
    error_message = "Each of egress_rules must have exactly one of cidr_block, security_group_id and prefix_list_id."
  }

  validation {
    condition     = alltrue([for rule in values(var.egress_rules) : rule.cidr_block == null || can(cidrhost(rule.cidr_block, 0))])
    error_message = "The cidr_block of egress_rules must be a range, such as 10.1.0.0/16, or 10.1.2.3/32 for one host."
  }

  validation {
    condition = alltrue([
      for rule in values(var.egress_rules) : try(1 <= rule.port && rule.port <= coalesce(rule.last_port, rule.port) && coalesce(rule.last_port, rule.port) <= 65535, false)
    ])
    error_message = "The ports of egress_rules must be 1 to 65535, and last_port must not be below port."
  }

  validation {
    condition     = alltrue([for name in keys(var.egress_rules) : can(regex("^[A-Za-z0-9 ._:/-]{1,255}$", name))])
    error_message = "The names of egress_rules become descriptions in EC2, so use only letters, digits, spaces and ._:/-."
  }
}

variable "tags" {
  description = "Tags of all resources."
  type        = map(string)
  default     = {}
}

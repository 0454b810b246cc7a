variable "name" {
  description = "Name of the cluster and prefix of all resource names."
  type        = string

  validation {
    condition     = can(regex("^[a-z][a-z0-9-]{0,31}$", var.name))
    error_message = "name must be at most 32 small letters, digits and hyphens, and begin with a letter."
  }
}

variable "tags" {
  description = "Tags of all resources."
  type        = map(string)
  default     = {}
}

# --- Network

variable "create_vpc" {
  description = "Makes a VPC. false: bring your own by vpc_id and subnet_ids."
  type        = bool
  default     = true
}

variable "vpc_id" {
  description = "Your VPC, with create_vpc = false."
  type        = string
  default     = null

  validation {
    condition     = var.create_vpc || var.vpc_id != null
    error_message = "With create_vpc = false, set vpc_id to the VPC that the brokers are to be in."
  }
}

variable "subnet_ids" {
  description = "Your subnets, with create_vpc = false: one for each zone, in a route table with an S3 gateway endpoint."
  type        = list(string)
  default     = []

  validation {
    condition     = var.create_vpc || length(var.subnet_ids) > 0
    error_message = "With create_vpc = false, set subnet_ids to the subnets that the brokers are to be in, one for each zone."
  }
}

variable "vpc_cidr" {
  description = "CIDR block of the VPC that is made."
  type        = string
  default     = "10.0.0.0/16"
}

variable "number_of_availability_zones" {
  description = "Zones of the VPC that is made."
  type        = number
  default     = 3

  validation {
    condition     = var.number_of_availability_zones >= 1 && var.number_of_availability_zones <= 6
    error_message = "number_of_availability_zones must be 1 to 6."
  }
}

variable "enable_nat_gateway" {
  description = "Lets brokers of the VPC that is made fetch their package and reach Systems Manager."
  type        = bool
  default     = true
}

variable "enable_secrets_manager_endpoint" {
  description = "Reaches Secrets Manager by an endpoint in each zone, so that brokers also start while the NAT gateway's zone is down. null: with a NAT gateway and several zones."
  type        = bool
  default     = null
}

# --- Brokers

variable "number_of_broker_nodes" {
  description = "Brokers: 1 for a trial, or 3 and more."
  type        = number
  default     = 3
}

variable "subnet_index_of_broker" {
  description = "The subnet of a new broker, by its id, as an index from 0: { 5 = 2 }. Without an entry, the subnets take turns."
  type        = map(number)
  default     = {}
}

variable "number_of_controllers" {
  description = "How many of the first brokers are controllers too: 1, 3 or 5. null: 3, or 1 with fewer than three brokers."
  type        = number
  default     = null
}

variable "broker_node_instance_type" {
  description = "Type of the instances."
  type        = string
  default     = "m7i.large"
}

variable "architecture" {
  description = "amd64 or arm64."
  type        = string
  default     = "amd64"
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

variable "package_file" {
  description = "The .deb of config/linux/package on this machine; it is delivered through the bucket."
  type        = string
  default     = null
}

variable "package_url" {
  description = "Instead of package_file: an https:// address of the .deb that the subnets reach."
  type        = string
  default     = null
}

variable "package_sha256" {
  description = "The checksum of the .deb at package_url, from SHA256SUMS."
  type        = string
  default     = null
}

variable "configuration_server_properties" {
  description = "Kafka's settings for every broker, over the module's defaults."
  type        = map(string)
  default     = {}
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
}

# --- Bucket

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
  description = "Name of the bucket that is made, globally unique."
  type        = string
}

variable "bucket_prefix" {
  description = "Where in the bucket this cluster's objects are; null: the cluster's name."
  type        = string
  default     = null
}

variable "bucket_force_destroy" {
  description = "Lets terraform destroy delete the bucket with all records in it."
  type        = bool
  default     = false
}

variable "bucket_kms_key_arn" {
  description = "KMS key for the objects; null: S3's own keys (AES256)."
  type        = string
  default     = null
}

variable "bucket_versioning_enabled" {
  description = "Keeps deleted objects as versions, at the price of their storage."
  type        = bool
  default     = false
}

variable "bucket_noncurrent_version_days" {
  description = "Days after which the old version of a deleted object expires. null: never, so with versioning nothing is erased and the bill grows."
  type        = number
  default     = null
}

variable "table_topic_ids" {
  description = "Topics whose Iceberg tables table_read_policy lets a reader query: each id as kafka-topics.sh prints it, or as the 32 hex digits of the table's location."
  type        = set(string)
  default     = []
  nullable    = false

  validation {
    condition     = alltrue([for id in var.table_topic_ids : can(regex("^([0-9a-f]{32}|[A-Za-z0-9_-]{21}[AQgw])$", id))])
    error_message = "table_topic_ids takes ids, not names: the TopicId of kafka-topics.sh --describe, or 32 hex digits."
  }
}

# --- Cost

variable "expected_load" {
  description = "For estimated_monthly_cost and the check of the disks: MB/s written by producers as compressed by them (5 for the estimate), days of retention, the share of it that is read from remote storage, and the share in topics with strandline.relay.enable."
  type = object({
    produced_mb_per_second = optional(number)
    retention_days         = optional(number, 30)
    share_of_reads_cold    = optional(number, 0.1)
    share_relayed          = optional(number, 0)
  })
  default = {}

  validation {
    condition     = var.expected_load.share_relayed >= 0 && var.expected_load.share_relayed <= 1
    error_message = "share_relayed is a number from 0 to 1."
  }
}

variable "prices" {
  description = "US dollars, for estimated_monthly_cost. Each replaces its entry in prices.json, the dated price sheet. endpoint_hour is 0.01 for each zone."
  type = object({
    instance_hour   = optional(number)
    disk_gb_month   = optional(number)
    disk_iops_month = optional(number)
    disk_mbps_month = optional(number)
    bucket_gb_month = optional(number)
    put_per_1000    = optional(number)
    get_per_1000    = optional(number)
    cross_zone_gb   = optional(number)
    nat_hour        = optional(number)
    endpoint_hour   = optional(number, 0.01)
  })
  default = {}

  validation {
    condition     = alltrue([for price in values(var.prices) : price >= 0 if price != null])
    error_message = "prices must not be negative."
  }
}

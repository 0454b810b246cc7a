# Checks the important parts of a plan, without an account: terraform test.

mock_provider "aws" {
  mock_data "aws_availability_zones" {
    defaults = { names = ["eu-west-1a", "eu-west-1b", "eu-west-1c"] }
  }
  mock_data "aws_region" {
    defaults = { id = "eu-west-1", name = "eu-west-1" }
  }
  mock_data "aws_partition" {
    defaults = { partition = "aws" }
  }
  mock_data "aws_ec2_instance_type" {
    defaults = { supported_architectures = ["x86_64"] }
  }
  mock_data "aws_ami" {
    defaults = { id = "ami-0123456789abcdef0" }
  }
  mock_data "aws_iam_policy_document" {
    defaults = { json = "{\"Statement\":[]}" }
  }
  mock_resource "aws_iam_role" {
    defaults = { arn = "arn:aws:iam::123456789012:role/strandline" }
  }
  mock_resource "aws_s3_bucket" {
    defaults = { arn = "arn:aws:s3:::test-bucket", id = "test-bucket" }
  }
}

override_data {
  target = module.brokers.data.aws_subnet.broker["1"]
  values = { availability_zone = "eu-west-1a" }
}

override_data {
  target = module.brokers.data.aws_subnet.broker["2"]
  values = { availability_zone = "eu-west-1b" }
}

override_data {
  target = module.brokers.data.aws_subnet.broker["3"]
  values = { availability_zone = "eu-west-1c" }
}

override_resource {
  target = module.brokers.aws_network_interface.broker
  values = { private_ip = "10.0.0.10" }
}

variables {
  secret_arns = {
    authority = "arn:aws:secretsmanager:eu-west-1:123456789012:secret:test/authority-a1b2c3"
    admin     = "arn:aws:secretsmanager:eu-west-1:123456789012:secret:test/admin-a1b2c3"
    metrics   = "arn:aws:secretsmanager:eu-west-1:123456789012:secret:test/metrics-a1b2c3"
  }
  name                       = "test"
  bucket_name                = "test-bucket"
  package_url                = "https://packages.example.org/strandline.deb"
  package_sha256             = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"
  allowed_security_group_ids = ["sg-0123456789abcdef0"]
  protect_data_volumes       = false
}

run "three_brokers_in_three_zones" {
  command = apply

  assert {
    condition     = toset([for properties in values(output.server_properties) : regex("broker.rack=(.*)", properties)[0]]) == toset(["eu-west-1a", "eu-west-1b", "eu-west-1c"])
    error_message = "Each broker is in a zone of its own, and says so."
  }
  assert {
    condition     = alltrue([for id, properties in output.server_properties : strcontains(properties, "\nnode.id=${id}\n")])
    error_message = "Each broker has its own id."
  }
  assert {
    condition     = alltrue([for properties in values(output.server_properties) : strcontains(properties, "controller.quorum.voters=1@10.0.0.10:9093,2@10.0.0.10:9093,3@10.0.0.10:9093")])
    error_message = "All have the same three voters."
  }
  assert {
    condition     = alltrue([for properties in values(output.server_properties) : strcontains(properties, "strandline.remote.store.url=s3://test-bucket/test") && strcontains(properties, "min.insync.replicas=2")])
    error_message = "All have the bucket and the defaults."
  }
  assert {
    condition     = alltrue([for properties in values(output.server_properties) : !strcontains(properties, "PLAINTEXT") && strcontains(properties, "user_admin=\"$${aws-sm:arn:aws:secretsmanager:eu-west-1:123456789012:secret:test/admin-a1b2c3}\"")])
    error_message = "No listener is open, and passwords are references."
  }
  assert {
    condition     = output.estimated_monthly_cost.total > 0 && output.estimated_monthly_cost.instances == 220.75 && output.estimated_monthly_cost.restore_points == 14.62
    error_message = "The cost is estimated: three instances at 0.1008 an hour."
  }
  assert {
    condition     = length(split(",", output.bootstrap_brokers)) == 3
    error_message = "All brokers are named for bootstrap.servers."
  }
  assert {
    condition     = output.table_read_policy == null
    error_message = "No table is readable by default."
  }
}

run "a_policy_reads_only_the_chosen_tables" {
  command = apply

  variables {
    # The first two are one topic. The last id begins with zeros.
    table_topic_ids    = ["nsocemFPQGuQDzAQC6LOBA", "9eca1c7a614f406b900f30100ba2ce04", "AAD7_wAAAAAAAAAAAAAAAQ"]
    bucket_prefix      = "clusters/a"
    bucket_kms_key_arn = "arn:aws:kms:eu-west-1:123456789012:key/bucket"
  }

  assert {
    condition = jsondecode(output.table_read_policy).Statement[0].Resource == [
      "arn:aws:s3:::test-bucket/clusters/a/tables/9eca1c7a614f406b900f30100ba2ce04/*",
      "arn:aws:s3:::test-bucket/clusters/a/tables/0000fbff000000000000000000000001/*",
      "arn:aws:s3:::test-bucket/clusters/a/segments/9eca1c7a614f406b900f30100ba2ce04/*.log",
      "arn:aws:s3:::test-bucket/clusters/a/segments/0000fbff000000000000000000000001/*.log",
    ]
    error_message = "The policy names the metadata and the log objects of each topic once."
  }
  assert {
    condition     = flatten(jsondecode(output.table_read_policy).Statement[*].Action) == ["s3:GetObject", "s3:ListBucket", "kms:Decrypt"]
    error_message = "The policy only reads."
  }
  assert {
    condition     = alltrue([for prefix in jsondecode(output.table_read_policy).Statement[1].Condition.StringLike["s3:prefix"] : startswith(prefix, "clusters/a/tables/")])
    error_message = "Only the metadata can be listed."
  }
}

run "a_table_is_chosen_by_its_id" {
  command = plan

  variables {
    table_topic_ids = ["*"]
  }

  expect_failures = [var.table_topic_ids]
}

run "every_zone_reaches_secrets_manager_by_itself" {
  command = plan

  assert {
    condition     = module.network[0].secrets_manager_zones == tolist(["eu-west-1a", "eu-west-1b", "eu-west-1c"]) && output.estimated_monthly_cost.endpoints == 21.9
    error_message = "Each zone has an endpoint, and its price counts."
  }
}

run "a_vpc_without_a_nat_gateway_keeps_its_owners_endpoints" {
  command   = plan
  state_key = "empty"

  variables {
    enable_nat_gateway = false
  }

  assert {
    condition     = length(module.network[0].secrets_manager_zones) == 0 && output.estimated_monthly_cost.endpoints == 0
    error_message = "A second endpoint with private DNS would be rejected."
  }
}

run "seven_brokers_and_settings_of_ones_own" {
  command = apply

  variables {
    number_of_broker_nodes          = 7
    configuration_server_properties = { "log.retention.hours" = "720", "num.partitions" = "12" }
  }

  assert {
    condition     = length([for properties in values(output.server_properties) : properties if strcontains(properties, "process.roles=broker,controller")]) == 3
    error_message = "Three of seven are controllers."
  }
  assert {
    condition     = alltrue([for properties in values(output.server_properties) : strcontains(properties, "log.retention.hours=720") && strcontains(properties, "num.partitions=12") && !strcontains(properties, "num.partitions=6")])
    error_message = "One's own settings are over the defaults."
  }
  assert {
    condition     = strcontains(output.server_properties["1"], "log.local.retention.ms=86400000")
    error_message = "The local retention is one day."
  }
}

run "a_retention_below_one_day" {
  command = apply

  variables {
    configuration_server_properties = { "log.retention.hours" = "720", "log.retention.minutes" = "30" }
  }

  assert {
    condition     = !strcontains(output.server_properties["1"], "log.local.retention.ms")
    error_message = "The local retention follows the total one."
  }
}

run "the_disks_of_the_production_example_fit_its_load" {
  command   = plan
  state_key = "empty"

  variables {
    number_of_broker_nodes          = 6
    broker_node_storage_info        = { volume_size = 500 }
    configuration_server_properties = { "log.local.retention.ms" = regex("local.retention.ms\" = \"(\\d+)", file("examples/production/main.tf"))[0] }
    expected_load                   = { produced_mb_per_second = 30 }
  }

  assert {
    condition     = local.needed_disk_gib == 413
    error_message = "324 GB of records, a third more, and the cache."
  }
}

run "the_relay_trades_replication_for_requests" {
  command   = plan
  state_key = "empty"

  variables {
    number_of_broker_nodes   = 6
    broker_node_storage_info = { volume_size = 16000 }
    expected_load            = { produced_mb_per_second = 30, share_relayed = 1 }
  }

  assert {
    condition     = floor(output.estimated_monthly_cost.cross_zone) == 1067 && floor(output.estimated_monthly_cost.requests) == 436
    error_message = "Without the relay, these are $3 916 and $20."
  }
}

run "small_disks_are_a_warning" {
  command   = plan
  state_key = "empty"

  variables {
    expected_load = { produced_mb_per_second = 5 }
  }

  expect_failures = [check.disks_fit_the_load]
}

run "a_vpc_of_ones_own_makes_none" {
  command   = plan
  state_key = "empty"

  variables {
    create_vpc = false
    vpc_id     = "vpc-0123456789abcdef0"
    subnet_ids = ["subnet-a", "subnet-b", "subnet-c"]
  }

  assert {
    condition     = length(module.network) == 0 && output.vpc_id == "vpc-0123456789abcdef0"
    error_message = "No VPC is made."
  }
}

run "a_vpc_of_ones_own_must_be_named" {
  command = plan

  variables {
    create_vpc = false
  }

  expect_failures = [var.vpc_id, var.subnet_ids]
}


mock_provider "aws" {
  mock_data "aws_subnet" {
    defaults = { availability_zone = "eu-west-1a" }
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
}

variables {
  secret_arns = {
    authority = "arn:aws:secretsmanager:eu-west-1:123456789012:secret:test/authority-a1b2c3"
    admin     = "arn:aws:secretsmanager:eu-west-1:123456789012:secret:test/admin-a1b2c3"
    metrics   = "arn:aws:secretsmanager:eu-west-1:123456789012:secret:test/metrics-a1b2c3"
  }
  name           = "test"
  region         = "eu-west-1"
  vpc_id         = "vpc-0123456789abcdef0"
  subnet_ids     = ["subnet-a"]
  bucket_name    = "test-bucket"
  bucket_arn     = "arn:aws:s3:::test-bucket"
  bucket_prefix  = "test"
  package_url    = "https://packages.example.org/strandline.deb"
  package_sha256 = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"
}

run "the_role_may_touch_its_prefix_only" {
  command = plan

  assert {
    condition = alltrue([
      for statement in data.aws_iam_policy_document.bucket.statement :
      alltrue([for action in statement.actions : !strcontains(action, "*")])
    ])
    error_message = "Every action is named."
  }
  assert {
    condition     = toset(data.aws_iam_policy_document.bucket.statement[0].resources) == toset(["arn:aws:s3:::test-bucket/test/*"])
    error_message = "Objects of the prefix, and no others."
  }
  assert {
    condition = toset(data.aws_iam_policy_document.bucket.statement[0].actions) == toset([
      "s3:GetObject", "s3:PutObject", "s3:DeleteObject", "s3:AbortMultipartUpload", "s3:ListMultipartUploadParts",
    ])
    error_message = "What a broker does with objects, and no more."
  }
  assert {
    condition     = toset(one(data.aws_iam_policy_document.bucket.statement[1].condition).values) == toset(["test", "test/*"])
    error_message = "Lists of the prefix only."
  }
}

run "nothing_is_open_to_everybody" {
  command = plan

  variables {
    allowed_security_group_ids = ["sg-0123456789abcdef0"]
    allowed_cidr_blocks        = ["10.0.0.0/8"]
  }

  assert {
    condition = alltrue([
      for rule in concat(
        values(aws_vpc_security_group_ingress_rule.between),
        values(aws_vpc_security_group_ingress_rule.clients),
        values(aws_vpc_security_group_ingress_rule.client_addresses),
        values(aws_vpc_security_group_ingress_rule.metrics),
      ) : rule.cidr_ipv4 != "0.0.0.0/0" && rule.cidr_ipv6 == null
    ])
    error_message = "No ingress from 0.0.0.0/0."
  }
  assert {
    condition     = alltrue([for rule in values(aws_vpc_security_group_ingress_rule.client_addresses) : rule.from_port == 9092 && rule.to_port == 9092])
    error_message = "Clients reach the clients' port."
  }
}

run "further_outgoing_connections_are_allowed_by_name" {
  command = plan

  variables {
    egress_rules = {
      source   = { port = 9092, last_port = 9098, cidr_block = "10.1.0.0/16" }
      registry = { port = 8081, security_group_id = "sg-0123456789abcdef0" }
      other    = { port = 9092, cidr_block = "2001:db8::/32" }
    }
  }

  assert {
    condition = [
      for rule in values(aws_vpc_security_group_egress_rule.further) :
      "${rule.from_port}-${rule.to_port} ${coalesce(rule.cidr_ipv4, "-")} ${coalesce(rule.cidr_ipv6, "-")} ${coalesce(rule.referenced_security_group_id, "-")}"
    ] == ["9092-9092 - 2001:db8::/32 -", "8081-8081 - - sg-0123456789abcdef0", "9092-9098 10.1.0.0/16 - -"]
    error_message = "Each rule has its ports and one destination."
  }
}

run "an_outgoing_rule_without_a_destination_is_refused" {
  command = plan

  variables {
    egress_rules = { source = { port = 9092 } }
  }

  expect_failures = [var.egress_rules]
}

run "an_outgoing_rule_with_reversed_ports_is_refused" {
  command = plan

  variables {
    egress_rules = { source = { port = 9092, last_port = 9091, cidr_block = "10.1.0.0/16" } }
  }

  expect_failures = [var.egress_rules]
}

run "the_role_reads_the_clusters_own_secrets" {
  command = plan

  assert {
    condition     = alltrue([for arn in data.aws_iam_policy_document.secrets.statement[0].resources : strcontains(arn, ":secret:test/")]) && tolist(data.aws_iam_policy_document.secrets.statement[0].actions) == tolist(["secretsmanager:GetSecretValue"])
    error_message = "Its own secrets, to read."
  }
}

run "instances_and_disks_are_guarded" {
  command = plan

  assert {
    condition     = alltrue([for instance in values(aws_instance.broker) : instance.metadata_options[0].http_tokens == "required"])
    error_message = "IMDSv2 is required."
  }
  assert {
    condition     = length(aws_ebs_volume.protected) == 3 && length(aws_ebs_volume.disposable) == 0 && alltrue([for volume in values(aws_ebs_volume.protected) : volume.encrypted])
    error_message = "Disks are encrypted, and Terraform does not delete them."
  }
}

run "two_brokers_are_refused" {
  command = plan

  variables {
    number_of_broker_nodes = 2
  }

  expect_failures = [var.number_of_broker_nodes]
}

run "everybody_is_refused" {
  command = plan

  variables {
    allowed_cidr_blocks = ["0.0.0.0/0"]
  }

  expect_failures = [var.allowed_cidr_blocks]
}

run "secrets_are_refused" {
  command = plan

  variables {
    configuration_server_properties = { "strandline.remote.store.secret.access.key" = "x" }
  }

  expect_failures = [var.configuration_server_properties]
}

run "identity_is_the_modules_own" {
  command = plan

  variables {
    configuration_server_properties = { "node.id" = "7" }
  }

  expect_failures = [var.configuration_server_properties]
}

run "a_package_without_a_checksum_is_refused" {
  command = plan

  variables {
    package_sha256 = "latest"
  }

  expect_failures = [var.package_sha256]
}

run "another_partition_has_its_own_endpoint" {
  command = plan

  variables {
    partition = "aws-cn"
    region    = "cn-north-1"
    ami_id    = "ami-0123456789abcdef0"
  }

  assert {
    condition     = local.s3_endpoint == "https://s3.cn-north-1.amazonaws.com.cn" && startswith(aws_iam_role_policy_attachment.ssm.policy_arn, "arn:aws-cn:")
    error_message = "China has its own domain and ARNs."
  }
}

run "another_partition_needs_an_image" {
  command = plan

  variables {
    partition = "aws-us-gov"
  }

  expect_failures = [data.aws_ami.debian]
}

run "a_new_broker_can_choose_its_subnet" {
  command = plan

  variables {
    subnet_ids             = ["subnet-a", "subnet-b", "subnet-c"]
    number_of_broker_nodes = 5
    subnet_index_of_broker = { 5 = 2 }
  }

  assert {
    condition     = values(local.subnet_ids) == ["subnet-a", "subnet-b", "subnet-c", "subnet-a", "subnet-c"]
    error_message = "The others take turns."
  }
}

run "a_local_package_goes_through_the_bucket" {
  command   = apply
  state_key = "disposable"

  variables {
    protect_data_volumes = false
    package_file         = "versions.tf"
    package_url          = null
    package_sha256       = null
  }

  assert {
    condition     = local.boot_variables["1"].PACKAGE_URL == "s3://test-bucket/${aws_s3_object.package[0].key}" && local.boot_variables["1"].PACKAGE_SHA256 == filesha256("versions.tf")
    error_message = "Instances fetch the uploaded object and know its checksum."
  }
  assert {
    condition     = toset(data.aws_iam_policy_document.bucket.statement[3].resources) == toset(["arn:aws:s3:::test-bucket/test-packages/*"]) && toset(data.aws_iam_policy_document.bucket.statement[3].actions) == toset(["s3:GetObject"])
    error_message = "The role may read the package, and may not write it."
  }
  assert {
    condition     = length(local.user_data["1"]) < 12000
    error_message = "The user data leaves room for settings within the 16 KB of EC2."
  }
}

run "two_packages_are_refused" {
  command = plan

  variables {
    protect_data_volumes = false
    package_file         = "versions.tf"
  }

  expect_failures = [var.package_file]
}

run "the_schema_registry_is_open_to_the_clients_of_kafka" {
  command = plan

  variables {
    enable_schema_registry = true
    allowed_cidr_blocks    = ["10.1.0.0/16"]
  }

  assert {
    condition     = aws_vpc_security_group_ingress_rule.registry_addresses["10.1.0.0/16"].from_port == 8081 && local.registry["strandline.registry.listener"] == "0.0.0.0:8081"
    error_message = "The registry must listen on the port that is opened."
  }
}

run "one_broker_restores_and_the_others_wait" {
  command = plan

  variables {
    restore_from_bucket   = true
    restore_point         = 4294967301
    restore_allow_partial = true
  }

  assert {
    condition     = [for id in ["1", "2", "3"] : local.boot_variables[id].RESTORE_BROKERS] == ["3", "", ""] && local.boot_variables["1"].RESTORE_WAIT_FOR == ""
    error_message = "Only broker 1 may restore."
  }

  assert {
    condition     = local.boot_variables["1"].RESTORE_POINT == "4294967301" && local.boot_variables["1"].RESTORE_PARTIAL == "yes"
    error_message = "Broker 1 must get the choice."
  }
}

run "the_protection_of_disks_cannot_change" {
  command   = plan
  state_key = "disposable"

  variables {
    protect_data_volumes = true
  }

  expect_failures = [terraform_data.first_protection]
}

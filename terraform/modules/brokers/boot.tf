# The package, and the files with which an instance boots.

locals {
  domains = {
    aws-cn    = "amazonaws.com.cn"
    aws-eusc  = "amazonaws.eu"
    aws-iso   = "c2s.ic.gov"
    aws-iso-b = "sc2s.sgov.gov"
    aws-iso-e = "cloud.adc-e.uk"
    aws-iso-f = "csp.hci.ic.gov"
  }
  s3_endpoint    = "https://s3.${var.region}.${lookup(local.domains, var.partition, "amazonaws.com")}"
  package_sha256 = var.package_file == null ? var.package_sha256 : filesha256(var.package_file)
  # Outside the cluster's prefix, so that brokers cannot replace it.
  package_prefix = "${var.bucket_prefix}-packages"
  package_key    = "${local.package_prefix}/${local.package_sha256}.deb"

  boot_variables = {
    for id, broker in local.brokers : id => {
      DATA_DISK      = "/dev/disk/by-id/nvme-Amazon_Elastic_Block_Store_${replace(local.volume_ids[id], "-", "")}"
      PACKAGE_URL    = var.package_file == null ? var.package_url : "s3://${var.bucket_name}/${local.package_key}"
      PACKAGE_SHA256 = local.package_sha256
      REGION         = var.region
      S3_ENDPOINT    = local.s3_endpoint
      SSM_AGENT_URL  = "${local.s3_endpoint}/amazon-ssm-${var.region}/latest/debian_${var.architecture}/amazon-ssm-agent.deb"

      # Broker 1 restores, and the others wait for it.
      RESTORE_BROKERS  = var.restore_from_bucket && id == "1" ? tostring(var.number_of_broker_nodes) : ""
      RESTORE_WAIT_FOR = var.restore_from_bucket && id != "1" ? local.addresses["1"] : ""
      RESTORE_POINT    = var.restore_from_bucket && id == "1" && var.restore_point != null ? tostring(var.restore_point) : ""
      RESTORE_PARTIAL  = var.restore_from_bucket && id == "1" && var.restore_allow_partial ? "yes" : ""
    }
  }

  user_data = {
    for id, variables in local.boot_variables : id => templatefile("${path.module}/user-data.yml.tftpl", {
      files = {
        "/etc/strandline/server.properties" = { permissions = "0640", content = local.server_properties[id] }
        "/etc/strandline/boot.env" = {
          permissions = "0600"
          content     = join("", [for name, value in variables : "${name}='${replace(value, "'", "'\\''")}'\n"])
        }
        "/usr/local/sbin/strandline-boot"              = { permissions = "0755", content = file("${path.module}/boot/strandline-boot") }
        "/usr/local/sbin/strandline-fetch"             = { permissions = "0755", content = file("${path.module}/boot/strandline-fetch") }
        "/etc/systemd/system/strandline-boot@.service" = { permissions = "0644", content = file("${path.module}/boot/strandline-boot@.service") }
        "/etc/systemd/system/strandline-boot@.timer"   = { permissions = "0644", content = file("${path.module}/boot/strandline-boot@.timer") }
      }
    })
  }
}

resource "aws_s3_object" "package" {
  count = var.package_file == null ? 0 : 1

  bucket = var.bucket_name
  key    = local.package_key
  source = var.package_file
}

# Only instances wait for the routes. A depends_on of the whole module would defer its data sources and checks to the apply.
resource "terraform_data" "network" {
  input = var.network_dependencies
}

# Three brokers in a VPC that is there already, with an S3 gateway endpoint of its own.

terraform {
  required_version = ">= 1.11, < 2.0"

  required_providers {
    aws = {
      source  = "hashicorp/aws"
      version = ">= 5.100, < 7.0"
    }
  }
}

provider "aws" {
  region = "eu-west-1"
}

variable "vpc_id" {
  description = "The VPC."
  type        = string
}

variable "subnet_ids" {
  description = "Private subnets, one for each zone."
  type        = list(string)
}

variable "client_security_group_ids" {
  description = "Security groups of the applications."
  type        = list(string)
}

variable "bucket_name" {
  description = "Name of the bucket, unique in the world."
  type        = string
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

module "credentials" {
  source = "../../modules/credentials"

  name = "strandline"
}

module "strandline" {
  source = "../.."

  name                       = "strandline"
  create_vpc                 = false
  vpc_id                     = var.vpc_id
  subnet_ids                 = var.subnet_ids
  secret_arns                = module.credentials.arns
  bucket_name                = var.bucket_name
  package_file               = var.package_file
  package_url                = var.package_url
  package_sha256             = var.package_sha256
  allowed_security_group_ids = var.client_security_group_ids
}

output "bootstrap_brokers" {
  description = "For bootstrap.servers."
  value       = module.strandline.bootstrap_brokers
}

output "secret_arns" {
  description = "Secrets of the cluster: authority, admin, metrics."
  value       = module.credentials.arns
}

output "server_properties" {
  description = "Of each broker."
  value       = module.strandline.server_properties
}

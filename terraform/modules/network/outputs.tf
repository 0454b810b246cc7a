output "vpc_id" {
  description = "The VPC."
  value       = aws_vpc.this.id
}

output "private_subnet_ids" {
  description = "A private subnet of each zone, in the order of availability_zones."
  value       = [for zone in var.availability_zones : aws_subnet.private[zone].id]
}

output "vpc_cidr" {
  description = "CIDR block of the VPC."
  value       = aws_vpc.this.cidr_block
}

output "route_ids" {
  description = "Ids of the routes and the endpoints by which the private subnets reach S3, Secrets Manager and the internet."
  value = concat(
    [for association in aws_route_table_association.private : association.id],
    aws_route_table_association.public[*].id,
    aws_route.out[*].id,
    aws_route.nat[*].id,
    [aws_vpc_endpoint.s3.id],
    aws_vpc_endpoint.secrets_manager[*].id,
  )
}

output "secrets_manager_zones" {
  description = "Zones that have an endpoint of Secrets Manager."
  value       = local.has_secrets_endpoint ? var.availability_zones : []
}

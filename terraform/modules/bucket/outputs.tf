output "bucket_name" {
  description = "Name of the bucket."
  value       = aws_s3_bucket.this.id
  # No object is written before the bucket has its key.
  depends_on = [aws_s3_bucket_server_side_encryption_configuration.this]
}

output "bucket_arn" {
  description = "ARN of the bucket."
  value       = aws_s3_bucket.this.arn
}

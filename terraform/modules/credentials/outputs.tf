output "arns" {
  description = "ARN of each secret: authority, admin, metrics. Known once the secret has its value."
  value       = { for name, secret in aws_secretsmanager_secret.credential : name => secret.arn }
  depends_on  = [aws_secretsmanager_secret_version.credential]
}

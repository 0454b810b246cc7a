# The policy of a query engine: the metadata and the log objects of chosen topics. It is attached to no role.

locals {
  base64_digits = split("", "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_")
  # Object keys have a topic's id in hex, and Kafka's tools print it in Base64. base64decode accepts only text.
  table_topic_ids = distinct([
    for id in var.table_topic_ids : length(id) == 32 ? id : format("%032x", parseint(
      substr(join("", [for digit in split("", id) : format("%06b", index(local.base64_digits, digit))]), 0, 128), 2,
    ))
  ])
  table_folders = [for id in local.table_topic_ids : "${local.bucket_prefix}/tables/${id}/*"]
  table_files   = [for id in local.table_topic_ids : "${local.bucket_prefix}/segments/${id}/*.log"]

  table_read_policy = {
    Version = "2012-10-17"
    Statement = concat(
      [
        {
          Sid      = "ReadTables"
          Effect   = "Allow"
          Action   = ["s3:GetObject"]
          Resource = [for key in concat(local.table_folders, local.table_files) : "${module.bucket.bucket_arn}/${key}"]
        },
        # An engine without the catalog may list the metadata to find the newest version.
        {
          Sid       = "ListMetadata"
          Effect    = "Allow"
          Action    = ["s3:ListBucket"]
          Resource  = [module.bucket.bucket_arn]
          Condition = { StringLike = { "s3:prefix" = local.table_folders } }
        },
      ],
      [for key in compact([var.bucket_kms_key_arn]) : { Sid = "Key", Effect = "Allow", Action = ["kms:Decrypt"], Resource = [key] }],
    )
  }
}

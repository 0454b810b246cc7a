variable "name" {
  description = "Prefix of the secrets' names."
  type        = string
}

variable "kms_key_arn" {
  description = "KMS key for the secrets; null: the account's default key."
  type        = string
  default     = null
}

variable "password_versions" {
  description = "Raise a number to have a new password: { admin = 2 }."
  type        = map(number)
  default     = {}

  validation {
    condition     = length(setsubtract(keys(var.password_versions), ["admin", "metrics"])) == 0
    error_message = "password_versions has admin and metrics. The authority is replaced in steps: see the README."
  }
}

variable "recovery_window_in_days" {
  description = "How long a deleted secret can be restored: 0, or 7 to 30."
  type        = number
  default     = 30
}

variable "tags" {
  description = "Tags of all resources."
  type        = map(string)
  default     = {}
}

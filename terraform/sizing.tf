# The formula is that of docs/TIERED-STORAGE.md, without the active segments.

locals {
  is_sized = var.expected_load.produced_mb_per_second != null && module.brokers.local_retention_ms != null
  local_gib = (
    local.mb_per_second * 1000 * coalesce(module.brokers.local_retention_ms, 0) * local.replication / local.brokers / pow(2, 30)
  )
  cache_gib       = try(tonumber(var.configuration_server_properties["strandline.remote.cache.bytes"]) / pow(2, 30), 10)
  needed_disk_gib = ceil(local.local_gib * 4 / 3 + local.cache_gib)
}

check "disks_fit_the_load" {
  assert {
    condition     = !local.is_sized || var.broker_node_storage_info.volume_size >= local.needed_disk_gib
    error_message = "expected_load needs ${local.needed_disk_gib} GiB on each broker, and volume_size is ${var.broker_node_storage_info.volume_size}. Enlarge the disks, or shorten log.local.retention.ms."
  }
}

locals {
  brokers       = var.number_of_broker_nodes
  replication   = min(3, local.brokers)
  hours         = 730
  mb_per_second = coalesce(var.expected_load.produced_mb_per_second, 5)
  gb_in         = local.mb_per_second * 3600 * local.hours / 1000
  gb_cold       = local.mb_per_second * 86400 * var.expected_load.retention_days / 1000
  gb_read_cold  = local.gb_in * var.expected_load.share_of_reads_cold
  several_zones = var.number_of_availability_zones > 1 && local.brokers > 1

  # AWS bills 2^30 bytes as a GB.
  billed = 1e9 / pow(2, 30)

  prices = merge(jsondecode(file("${path.module}/prices.json")), { for name, price in var.prices : name => price if price != null })

  # A restore point a minute, with bundles of 16 MB. They keep deleted segments for a day, and new records for an hour.
  restore_point_puts = local.hours * 60 * (1 + local.brokers) + local.gb_in * 1000 / 16
  restore_point_gb   = local.gb_in / local.hours * 25

  # Measured: PUT-class requests per GB offloaded and GETs per GB read from remote storage (docs/TESTING.md).
  puts_per_gb = 50
  gets_per_gb = 46

  # A broker relays from 1 MiB/s on, with an object each 250 ms or 8 MiB. Each broker in another zone reads its section.
  relayed_mib    = local.mb_per_second * var.expected_load.share_relayed / local.brokers / 1.048576
  relays         = local.several_zones && local.relayed_mib >= 1
  relay_puts     = local.relays ? max(4, local.relayed_mib / 8) * local.brokers * 3600 * local.hours : 0
  relay_gets     = local.relay_puts * local.brokers * (1 - 1 / min(local.brokers, var.number_of_availability_zones))
  relay_requests = (local.relay_puts * local.prices.put_per_1000 + local.relay_gets * local.prices.get_per_1000) / 1000
  direct_share   = local.relays ? 1 - 0.97 * var.expected_load.share_relayed : 1

  monthly_cost = {
    instances = local.brokers * local.hours * local.prices.instance_hour
    disks = local.brokers * (
      var.broker_node_storage_info.volume_size * local.prices.disk_gb_month
      + max(0, var.broker_node_storage_info.iops - 3000) * local.prices.disk_iops_month
      + max(0, var.broker_node_storage_info.throughput - 125) * local.prices.disk_mbps_month
    )
    bucket         = local.gb_cold * local.billed * local.prices.bucket_gb_month
    requests       = local.gb_in * local.puts_per_gb / 1000 * local.prices.put_per_1000 + local.gb_read_cold * local.gets_per_gb / 1000 * local.prices.get_per_1000 + local.relay_requests
    restore_points = local.restore_point_puts / 1000 * local.prices.put_per_1000 + local.restore_point_gb * local.billed * local.prices.bucket_gb_month
    # Every replica but the leader's own crosses zones, and two thirds of what clients write; what consumers read comes
    # from the replica in their zone.
    cross_zone = local.several_zones ? local.gb_in * local.billed * ((local.replication - 1) * local.direct_share + 2 / 3) * 2 * local.prices.cross_zone_gb : 0
    nat        = var.create_vpc && var.enable_nat_gateway ? local.hours * local.prices.nat_hour : 0
    endpoints  = length(flatten(module.network[*].secrets_manager_zones)) * local.hours * local.prices.endpoint_hour
  }
}

# What an apply leaves to the script `operate`, and what must not change.

locals {
  # The provider stores a hash of the user data. Debian's newest image alone outdates no broker.
  outdated_brokers = [
    for id, instance in aws_instance.broker : id
    if instance.instance_type != var.broker_node_instance_type
    || !contains([local.user_data[id], sha1(local.user_data[id])], instance.user_data == null ? "" : instance.user_data)
    || instance.ami != coalesce(var.ami_id, instance.ami)
  ]
}

# The script reads this from the state.
resource "terraform_data" "operations" {
  input = {
    addresses           = local.addresses
    controllers         = local.number_of_controllers
    outdated_brokers    = local.outdated_brokers
    restore_from_bucket = var.restore_from_bucket
    is_protected        = var.protect_data_volumes
  }
}

# The user data is unknown in a first plan, which a check would report each time.
check "instances_have_their_type" {
  assert {
    condition     = alltrue([for instance in values(aws_instance.broker) : instance.instance_type == var.broker_node_instance_type])
    error_message = "Running brokers keep their instance type. After the apply, `operate roll` replaces them one at a time."
  }
}

resource "terraform_data" "first_protection" {
  input = var.protect_data_volumes

  lifecycle {
    ignore_changes = [input]

    postcondition {
      condition     = self.input == var.protect_data_volumes
      error_message = "protect_data_volumes cannot change, because that would replace every data disk."
    }
  }
}

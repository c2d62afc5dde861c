# Shared by Nomad's servers and clients. All timers have their defaults, and nothing outside the cluster is contacted.

bind_addr            = "127.0.0.1"
disable_update_check = true

advertise {
  http = "127.0.0.1"
  rpc  = "127.0.0.1"
  serf = "127.0.0.1"
}

# Abandoned writes count as connections while a server holds them, and would exceed the default of 100.
limits {
  http_max_conns_per_client = 0
}

consul {
  # No such socket exists. The default address could belong to a real Consul.
  address          = "unix://no-consul.sock"
  auto_advertise   = false
  server_auto_join = false
  client_auto_join = false
}

vault {
  enabled = false
}

client {
  network_interface = "lo"
  # Not every virtual machine reports its clock rate.
  cpu_total_compute = 2000

  options = {
    "driver.allowlist"     = "raw_exec"
    "fingerprint.denylist" = "env_aws,env_gce,env_azure,env_digitalocean,consul,vault"
  }
}

plugin "raw_exec" {
  config {
    enabled = true
  }
}

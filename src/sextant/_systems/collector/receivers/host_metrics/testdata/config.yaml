receivers:
  host_metrics:
    scrapers:
      cpu:
  host_metrics/all:
    collection_interval: 30s
    root_path: /
    scrapers:
      cpu:
        metrics:
          system.cpu.time:
            attributes: [cpu, state]
          system.cpu.utilization:
            enabled: true
      disk:
        exclude:
          devices: ["^loop.*"]
          match_type: regexp
      load:
        cpu_average: true
      filesystem:
        exclude_mount_points:
          mount_points: [/var/lib/docker/*]
          match_type: regexp
        exclude_fs_types:
          fs_types: [overlay]
          match_type: strict
      memory:
      network:
        include:
          interfaces: [eth0]
          match_type: strict
      paging:
      processes:
      process:
        include:
          names: [python, otelcol]
          match_type: regexp
        mute_process_name_error: true
        scrape_process_delay: 1m
      system:

processors:
  metrics_transform:
    transforms:
      - include: ^system\.(.*)\.usage$$
        match_type: regexp
        action: insert
        new_name: host.$${1}.used
        operations:
          - {action: aggregate_labels, label_set: [state], aggregation_type: sum}

processors:
  groupbyattrs/grouping:
    keys: [key1, key2]
  groupbyattrs/compaction:

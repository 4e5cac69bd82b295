processors:
  wasm:
    path: main.wasm
    plugin_config: {attribute_name: line, attribute_value: north}

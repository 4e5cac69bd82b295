connectors:
  count:
  count/custom:
    spans: {my.span.count: {description: My span count.}}
    spanevents: {my.spanevent.count: {conditions: ['IsMatch(resource.attributes["host.name"], "pod-s")']}}
    datapoints: {my.point.count: {attributes: [{key: env}, {key: component, default_value: other}]}}
    logs: {limited: {conditions: ['attributes["env"] == "dev"', 'severity_number > 9']}}

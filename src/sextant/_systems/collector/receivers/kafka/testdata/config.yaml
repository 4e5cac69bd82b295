receivers:
  kafka:
    brokers: ["127.0.0.1:0"]
    logs: {topics: [app-logs], encoding: text}

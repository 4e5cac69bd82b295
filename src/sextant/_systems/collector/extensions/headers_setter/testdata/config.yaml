extensions:
  headers_setter:
    headers:
      - {key: X-Scope-OrgID, from_context: tenant, default_value: anonymous}
      - {key: User-Agent, action: delete}

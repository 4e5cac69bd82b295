extensions:
  oauth2client:
    token_url: https://localhost:8443/token
    client_id: agent        # or client_id_file
    client_secret: example  # or client_secret_file, read again when it changes
    scopes: [api.metrics]
    endpoint_params: {audience: gateway}

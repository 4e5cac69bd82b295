extensions:
  oidc:
    issuer_url: https://login.example.com
    audience: collector

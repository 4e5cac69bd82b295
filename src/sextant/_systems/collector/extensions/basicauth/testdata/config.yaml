extensions:
  basicauth:
    htpasswd: {inline: "user:password"}
  basicauth/client:
    client_auth: {username: user, password: password}

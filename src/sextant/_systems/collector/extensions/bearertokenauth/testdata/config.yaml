extensions:
  bearertokenauth:
    token: secret

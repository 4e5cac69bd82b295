"""Where the model's objects come from: a cluster, files, and the key sets of token issuers."""

"""Node networking: keeps nftables rules and DNS in sync with the API."""

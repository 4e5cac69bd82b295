"""A webhook whose chart gets its certificate from cert-manager, as kubebuilder's charts do."""

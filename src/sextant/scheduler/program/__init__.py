"""The scheduler in kube-scheduler's place: its flags and its secure port."""

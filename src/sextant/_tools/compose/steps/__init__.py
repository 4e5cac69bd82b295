"""What several commands do alike on either backend: choosing containers, ordering services, waiting and reporting."""

"""The change history: who changed which object and how, and the events, kept apart from the store's compaction."""

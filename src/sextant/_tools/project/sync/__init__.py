"""What an image and its pod need for file sync, and which edited file goes where. ``dev.filesync`` sends them."""

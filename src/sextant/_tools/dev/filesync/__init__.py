"""File sync: edited files reach running containers without a new image or a new pod."""

"""What a disk may hold after a power cut."""

from sextant._tools.testkit.power_loss import SECTOR, DiskStep, PowerLoss, Step, Survival

__all__ = ["SECTOR", "DiskStep", "PowerLoss", "Step", "Survival"]

"""The ``tail_sampling`` processor, which buffers traces and then keeps or drops each as a whole."""

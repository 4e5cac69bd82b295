"""What ``sextant dev`` and ``sextant compose`` share: a project's files, its record, its builds and its approvals.

The two tools do not import each other. A project goes through this package from top to bottom:

``compose_file``, ``sources``  read the folder
``containers``                 translates each service into Docker's model
``workloads``, ``manifests``   make Kubernetes objects of it, without a cluster
``trust``                      asks the user about what reaches beyond the project
``builds``                     makes the images
``deploying``, ``records``     apply the objects, and remember them in the cluster
``copy_back``, ``sync``        carry files between the folder and its containers
``pipeline``                   runs these steps in order
"""
